-- attach: merges the cluster record that a node has on its disk into a store that may have lost writes (R17).
--
-- If the store has no record of this cluster, the persisted one is restored. If the store knows
-- less than the node, its record is updated, but nothing is lowered. In both cases the store is
-- unverified from then on (R16). A node without a persisted record may attach on standby.
-- Refuses a node of another cluster (generation), version scheme (R35) or protocol level (R36), a
-- record whose acting version a member does not have, a late request, a name that belongs to another
-- node, and a process that was excluded (R9).
local joining = request.member
local persisted = request.persisted_record ~= '' and request.persisted_record
local found, known = pulled_back_member(joining.id)
local excluded_start = tombstone(joining.id)
local again = known and known.token == joining.token

local function downgrades(of)
  return tonumber(of.downgrades or '0')
end

local function ahead()
  if tonumber(persisted.revision) > tonumber(record.revision) then
    return true
  elseif tonumber(persisted.epoch) > tonumber(record.epoch) then
    return true -- the node would ignore all records with a lower epoch (R24)
  elseif downgrades(persisted) ~= downgrades(record) then
    return downgrades(persisted) > downgrades(record)
  end
  return persisted.acting_key > record.acting_key
end

local function left_behind()
  for _, other in ipairs(redis.call('HVALS', MEMBERS)) do
    other = cjson.decode(other)
    local installed_key, highest = other.installed_key, tonumber(other.highest_level)
    if installed_key < persisted.acting_key and installed_key >= record.acting_key then
      return true -- members below the current acting version are behind already
    elseif highest < tonumber(persisted.level) and highest >= tonumber(record.level) then
      return true
    end
  end
  return false
end

-- True if a new cluster was created on the wiped store and has not formed yet.
local function unformed()
  return record.generation ~= persisted.generation and record.acting == ''
end

-- Stops admissions and raises until a master has verified the store, which may have lost writes (R16).
local function begin_quarantine()
  record.identity = ''
  record.epoch = text(epoch_after(record.epoch, skip_forgotten_numbers))
  put(record)
  own._incarnations = skip_forgotten_numbers(own._incarnations or '0')
  -- The id of a quarantine is its end, unless the clock was set back: ids must rise.
  local last, until_ms = quarantine_wait(), now_ms + request.quarantine_ms
  -- Partitions order records by this id, also if the store has forgotten the last one.
  local is_own_store = (record.partitions or '1') == '1' and (record.layout or '0') == '0'
  local known_id = is_own_store and 0 or record.verification
  put_quarantine(math.max(last.id + 1, known_id + 1, until_ms), math.max(last.until_ms + 1, until_ms))
  put({
    _incarnations = own._incarnations,
    _unverified_identity = identity,
    _unverified_since_ms = text(now_ms),
  })
  publish(RECORD_CHANNEL, {kind = 'unverified'})
end

local function restore_record()
  remove_all_members()
  record = persisted
  record.master = ''
  record.first_migrated_from, record.first_migrated_from_key = '', '' -- the hooks are gone (R87)
  begin_quarantine()
  put({_master_token = '', _stopped = persisted.awaited}) -- a raise goes on waiting (R70)
  add_history('record restored', joining.id, 'the store had no record of this cluster', '')
end

-- Returns the text and the key of a version field, from whichever of the two records has it higher.
local function newer(name)
  local key = name .. '_key'
  local from = persisted[key] >= record[key] and persisted or record
  return from[name], from[key]
end

-- Begins the quarantine (the wait for members to check in), unless this server process has begun it.
local function mark_unverified()
  if own._unverified_identity ~= identity or record.identity == identity then
    begin_quarantine()
    add_history('unverified', joining.id, "the store's identity changed", record.acting)
  end
end

-- Merges the persisted record without lowering anything (R17).
local function merge()
  if not ahead() then
    return
  end
  local merged = {}
  local newest = tonumber(persisted.revision) > tonumber(record.revision) and persisted or record
  local as_often = downgrades(persisted) == downgrades(record)
  if not as_often then
    newest = downgrades(persisted) > downgrades(record) and persisted or record
  end
  for name, value in pairs(newest) do
    merged[name] = value
  end
  local last = math.max(tonumber(persisted.revision), tonumber(record.revision))
  if as_often then -- otherwise the other record is obsolete
    merged.acting, merged.acting_key = newer('acting')
    merged.floor, merged.floor_key = newer('floor')
  elseif tonumber(newest.revision) < last then -- members may follow the other record
    merged.revision = text(last + 1)
    merged.raised_revision = merged.revision
    local other = newest == persisted and record or persisted
    if other.acting_key > (merged.downgraded_from_key or '') then
      merged.downgraded_from, merged.downgraded_from_key = other.acting, other.acting_key
    end
  end
  -- The store has lost shared data to the same extent as the record.
  local data = record.data ~= '' and record or persisted
  if downgrades(persisted) > downgrades(record) and persisted.data ~= '' and persisted.data_key < data.data_key then
    data = persisted -- partitions may have been converted back in a downgrade that the store has lost (R89)
  end
  if data.data_key > merged.acting_key and merged.acting ~= '' then
    data = {data = merged.acting, data_key = merged.acting_key}
  end
  merged.data, merged.data_key = data.data, data.data_key
  merged.epoch = text(math.max(tonumber(persisted.epoch), tonumber(record.epoch)))
  merged.master = record.master
  merged.first_migrated_from = record.first_migrated_from or '' -- it describes this store's hooks
  merged.first_migrated_from_key = record.first_migrated_from_key or ''
  for _, name in ipairs({'level', 'level_revision'}) do
    merged[name] = text(math.max(tonumber(persisted[name]), tonumber(record[name])))
  end
  merged.scheme = latest_scheme(record.scheme, persisted.scheme)
  local reverted = disputed_version(record.scheme, persisted.scheme)
  if reverted then -- the older record has a name that was forgotten since (R60)
    local floor = newest.floor_key > merged.acting_key and {newest.floor, newest.floor_key}
      or {merged.acting, merged.acting_key}
    merged.scheme, merged.floor, merged.floor_key = newest.scheme, unpack(floor)
    if newest == persisted then
      forget_versions(reverted)
    end
  end
  merged.identity = ''
  local before = record.acting
  record = merged
  put(record)
  add_history('record merged', joining.id, 'persisted revision ' .. persisted.revision, before)
end

-- Notes the data version that the store has lost, so that no migration is repeated (R85). The persisted
-- record need not be ahead, because another node may have merged it without this note.
local function note_migrated(before)
  local function raise_to(from, name)
    local key = from[name .. '_key'] or ''
    if downgrades(from) == downgrades(record) and key > (record.migrated_key or '') then
      record.migrated, record.migrated_key = from[name], key
      put({migrated = from[name], migrated_key = key})
    end
  end
  raise_to(before, 'migrated')
  raise_to(persisted, 'migrated')
  if record.data ~= '' and persisted.data_key > record.data_key then
    raise_to(persisted, 'data')
  end
end

-- True for the process that was excluded, but not for a later start of the node.
local function is_excluded()
  if excluded_start == '' then
    return false
  end
  local excluded = cjson.decode(excluded_start)
  return joining.token == excluded.token or (joining.operating ~= ''
    and tonumber(joining.incarnation) <= tonumber(excluded.incarnation))
end

-- True if the node's versions agree with the cluster's, or may once a revert is known (R60). A node that has
-- just started must be able to verify the store. Any other node must bring the record that the store has lost.
local function scheme_may_fit(cluster)
  local brings_it = persisted and tonumber(persisted.revision) > tonumber(cluster.revision)
  return not other_scheme(cluster) or ((brings_it or joining.membership == 'standby') and inactive_dispute(cluster))
end

local brings = persisted and (not record or unformed())
if (brings or record) and not scheme_may_fit(brings and persisted or record) then
  return refused('other_scheme') -- it orders versions differently (R35)
end
if brings or record then
  local rule = level_rule(joining, brings and persisted or record)
  if rule ~= '' then
    return refused(rule) -- no common protocol level (R36)
  end
end
if brings then
  restore_record()
  again, known = false, nil
elseif not record then
  return reply('unverified')
elseif persisted and record.generation ~= persisted.generation then
  return refused('other_generation')
else
  if record.identity == identity then
    if not persisted or not ahead() then
      return reply('attached', joining.incarnation, text(now_ms)) -- nothing was lost
    elseif left_behind() then
      return refused('left_behind')
    end
  end
  mark_unverified()
  if again and is_late(joining, known) then
    return reply('conflict')
  elseif not again and known and tonumber(known.incarnation) > tonumber(joining.incarnation)
    and not (joining.membership == 'standby' and has_freed_name(known)) then
    return refused('name_taken', found)
  elseif is_excluded() then
    return refused('excluded', nil, excluded_start)
  elseif persisted then
    local before = record
    merge()
    note_migrated(before)
  end
end

-- A node that operates keeps its incarnation; one that has just started gets a new one.
local incarnations = math.max(tonumber(own._incarnations or '0'), tonumber(joining.incarnation))
if again then
  joining.incarnation = known.incarnation
elseif joining.membership == 'standby' then
  incarnations = incarnations + 1
  joining.incarnation = text(incarnations)
end
put({_incarnations = text(incarnations)})
if record.acting == '' or not other_scheme(record) then
  keep_scheme()
else -- until its admission decides between the two lists, it counts with the acting version
  local agreed = joining.installed_key > record.acting_key and {record.acting, record.acting_key}
    or {joining.installed, joining.installed_key}
  joining.installed, joining.installed_key = unpack(agreed)
  joining.listed, joining.listed_key = unpack(agreed)
end
joining.verification = own._quarantine_until_ms
joining.lease_until_ms = lease_until(joining.lease_ms)
joining.joined_at_ms = again and known.joined_at_ms or text(now_ms)
joining.changed_at_ms = text(now_ms)
joining.health_since_ms = again and health_since(known, joining.health) or text(now_ms)
if known and known.is_upgraded_in_place == '1' then
  joining.is_upgraded_in_place = '1'
end
replace_member(known, joining)
return reply('attached', joining.incarnation, text(now_ms), brings and 'restored' or '')
