-- write: changes documents of one collection, all or none.
--
-- Refuses a writer that is no longer a member, or whose acting version is outdated (R8); a job or hook
-- that was replaced (R72); formats that a downgrade or a probation in progress forbids; a document whose
-- stamp is not the expected one; and KEEP_TTL without a document, which would make a permanent one.
-- KEYS: record, members, and those of _data.
-- ARGV: id, incarnation, generation, revision of the raise, layout, collection, and run id of the
-- server or 'anonymous', and for a job or hook its epoch and the job's name, separated by blanks; then for
-- each change: key, format or '' to delete, payload, milliseconds to live or 0 or KEEP_TTL, expected stamp or ''.
local id, incarnation, generation, raised_revision, layout, collection, process, epoch, job =
  string.match(ARGV[1], '^(%S+) (%S+) (%S*) (%S+) (%S+) (%S+) (%S+) ?(%d*) ?(.*)$')
local KEEP_TTL = '-1'
local refused = stale(id, incarnation, generation, raised_revision, layout)
if refused then
  return {'stale', refused}
end
if epoch ~= '' and is_replaced(job, epoch) then
  return {'stale', 'replaced'}
end

local function set_of(items)
  local set = {}
  for _, item in ipairs(items or {}) do
    set[item] = true
  end
  return set
end

-- True if the version to which the cluster returns or may return could not read the documents.
local function has_forbidden_format()
  local downgrade, probation = unpack(redis.call('HMGET', KEYS[1], 'downgrade', 'probation'))
  downgrade = (downgrade or '') ~= '' and cjson.decode(downgrade) or {}
  probation = (probation or '') ~= '' and cjson.decode(probation) or {}
  local allowed = downgrade.formats_enforced and set_of(downgrade.formats)
  local newer = set_of(probation.formats)
  for i = 3, #ARGV, 5 do
    local format = ARGV[i]
    if format ~= '' and (newer[format] or (allowed and not allowed[format])) then
      return true
    end
  end
  return false
end

-- Returns when a document that is written now expires, or '0'.
local function expiry_of(key, ttl_ms)
  if ttl_ms ~= KEEP_TTL then
    return ttl_ms == '0' and '0' or text(now_ms + ttl_ms)
  end
  return (select(3, parse(redis.call('HGET', DATA, key))))
end

if has_forbidden_format() then
  return {'stale', 'acting'}
end
purge(math.max(PURGED_MAX, 2 * (#ARGV - 1) / 5)) -- removes more expired documents than this write adds
local exists = {} -- after the earlier changes of this request
for i = 2, #ARGV, 5 do
  local expected = ARGV[i + 4]
  if expected ~= '' or ARGV[i + 3] == KEEP_TTL then -- both depend on the present document
    local raw = redis.call('HGET', DATA, ARGV[i])
    if not raw and receives_documents then
      return {'unmoved', (i - 2) / 5}
    end
    local stamp = '0'
    if raw then
      local _, found, expires = parse(raw)
      stamp = is_expired(expires) and '0' or found
    end
    if expected ~= '' and stamp ~= expected then
      return {'mismatch', (i - 2) / 5, stamp}
    end
    local is_gone = exists[ARGV[i]] == false or (exists[ARGV[i]] == nil and stamp == '0')
    if ARGV[i + 3] == KEEP_TTL and is_gone then
      return {'mismatch', (i - 2) / 5, '0'}
    end
  end
  exists[ARGV[i]] = ARGV[i + 1] ~= ''
end
local answer = {'written'}
for i = 2, #ARGV, 5 do
  local key, format, ttl_ms = ARGV[i], ARGV[i + 1], ARGV[i + 3]
  if format == '' then
    drop(key)
    redis.call('HDEL', SKIPPED, key) -- or an operator could bring the document back
    if receives_documents then
      bury(key)
    end
    answer[#answer + 1] = 0
  else
    local stamp = next_stamp(collection, layout, process)
    store(key, format, text(stamp), expiry_of(key, ttl_ms), ARGV[i + 2])
    answer[#answer + 1] = stamp
  end
end
return answer
