-- Follows _prelude in the scripts that register a node. It has the rules of core/reverts.py, by which the
-- cluster forgets changes that were reverted before they became active (R60).
--
-- KEYS: those of _prelude, and the hash of the hooks.
local STEPS = KEYS[6]

-- Returns the key and the name of the first version of the list `known` that `scheme` names differently.
local function disputed_version(known, scheme)
  local _, place, listed = scheme_parts(scheme)
  local names = {}
  for name in string.gmatch(listed, '[^\n]+') do
    place = place + 1
    names[place] = name
  end
  _, place, listed = scheme_parts(known)
  for name in string.gmatch(listed, '[^\n]+') do
    place = place + 1
    if (names[place] or name) ~= name then
      return string.format('%03d', #text(place)) .. text(place), name
    end
  end
end

-- The same for the cluster's list and the caller's; nil if that version is active.
local function inactive_dispute(cluster)
  local key, name = disputed_version(cluster.scheme, request.scheme)
  if key and cluster.acting ~= '' and key > cluster.acting_key and key > (cluster.downgraded_from_key or '') then
    return key, name
  end
end

-- Returns the members whose list of versions may reach up to `key`, ordered by incarnation.
local function members_listing(key)
  local listing = {}
  for _, stored in ipairs(redis.call('HVALS', MEMBERS)) do
    local fields = cjson.decode(stored)
    local last = fields.listed_key or ''
    if fields.installed_key >= key or last >= key or (last == '' and fields.ephemeral ~= '1') then
      listing[#listing + 1] = fields
    end
  end
  table.sort(listing, function(one, other) return tonumber(one.incarnation) < tonumber(other.incarnation) end)
  return listing
end

-- Removes the members and the progress of hooks that refer to the versions from `key` on.
local function forget_versions(key)
  for _, fields in ipairs(members_listing(key)) do
    remove_member(fields.id)
  end
  for _, hook in ipairs(redis.call('HKEYS', STEPS)) do
    if string.match(hook, ' (%d+) ') >= key then
      redis.call('HDEL', STEPS, hook)
    end
  end
end
