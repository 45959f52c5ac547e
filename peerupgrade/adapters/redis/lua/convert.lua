-- convert: writes converted documents, advances the checkpoint and returns the next batch to convert.
--
-- Refuses a writer that is no longer a member, or whose acting version is outdated (R8). Does
-- nothing until all members have settled, while the conversion is paused, and while the store is
-- unverified (R13, R16). A document that has changed since it was read is not written (R28).
-- KEYS: those of _prelude and _data. ARGV: from the fourth on, for each document: key, format and
-- stamp with which it was read, payload, error or '', and the JSON list of the fields that it
-- would lose, or ''.
local PARKED_MAX = 1000 -- more failures mean that the codec is broken
local refused_as =
  stale(request.id, request.incarnation, request.generation, request.raised_revision)
if refused_as then
  return {'stale', refused_as}
end
local settled = tonumber(record.settled_revision) >= tonumber(record.raised_revision)
local converts_back = (record.back_conversion or '') ~= '' and not cjson.decode(record.back_conversion).is_over
local may_retry = tonumber(record.retried_revision or 0) > tonumber(record.raised_revision)
  and (record.downgrade or '') == ''
if not settled or record.acting == '' or (record.data_key == record.acting_key and not (converts_back or may_retry))
  or (record.pause or '') ~= '' or (record.repartition or '') ~= ''
  or record.identity ~= identity then
  return {'not_now'} -- a member may still need the old format (R13), or the data is in flux (R16, R39)
end
if redis.call('SISMEMBER', COLLECTIONS, request.collection) == 0 then
  return {'no_batch', 'done', 0}
end
purge()

-- The checkpoint to continue from. A cursor is valid for one server process only.
local names = {'raised_revision', 'identity', 'started_at_ms', 'cursor', 'older', 'converter',
  'incarnation', 'until_ms', 'converted'}
local at = {}
for i, value in ipairs(redis.call('HMGET', ABOUT, unpack(names))) do
  at[names[i]] = value or ''
end
if at.raised_revision ~= record.raised_revision then
  redis.call('DEL', PARKED) -- a failure says nothing about the conversion in the other direction
  at = {raised_revision = record.raised_revision, identity = identity, started_at_ms = text(now_ms),
    cursor = '0', older = '', converter = '', incarnation = '0', until_ms = '0', converted = '0'}
elseif at.identity ~= identity then
  at.identity, at.cursor, at.older = identity, '0', ''
end

local function save_checkpoint()
  set_fields(ABOUT, at)
end

-- An operator may have accepted a loss since the batch was read. The next pass finds those documents.
local accepted = redis.call('HGET', ABOUT, 'accepted') or ''
local is_current = accepted == request.accepted
local full, converted = false, 0
for i = 4, #ARGV, 6 do
  local key, why, lost = ARGV[i], ARGV[i + 4], ARGV[i + 5]
  local raw = redis.call('HGET', DATA, key)
  if raw and (is_current or lost == '') then
    local format, stamp, expires = parse(raw)
    if format == ARGV[i + 1] and stamp == ARGV[i + 2] then -- nobody has written it meanwhile (R28)
      if why == '' then
        store(key, request.target, stamp, expires, ARGV[i + 3])
        converted = converted + 1
        at['former ' .. format] = '1'
      elseif redis.call('HLEN', PARKED) < PARKED_MAX then
        redis.call('HSET', PARKED, key,
          cjson.encode({format = format, error = why, at_ms = text(now_ms), lost = lost}))
      else
        full = full or redis.call('HEXISTS', PARKED, key) == 0
      end
    end
  end
end
at.converted = text(at.converted + converted)
at.until_ms = text(math.min(at.until_ms, now_ms + request.lease_ms)) -- the clock may have been set back (R95)
save_checkpoint()
local mine = at.converter == request.id and at.incarnation == request.incarnation
if not mine and now_ms < tonumber(at.until_ms) then
  return {'no_batch', 'taken', at.until_ms - now_ms}
end
if full then
  return {'no_batch', 'full', 0}
end

-- Corrects the counters after a complete pass without any older document.
local function recount()
  local real = {}
  for _, text_ in ipairs(redis.call('HVALS', PARKED)) do
    local format = cjson.decode(text_).format
    real[format] = (real[format] or 0) + 1
  end
  for format, number in pairs((older_counts(request.target))) do
    count(format, (real[format] or 0) - number)
  end
end

if request.batch_start == at.cursor then -- otherwise another converter has taken over
  at.cursor = request.batch_end
  if at.cursor == '0' then
    if at.older == '' then
      recount()
    end
    at.older = ''
  end
  save_checkpoint()
end
local _, older = older_counts(request.target)
if older <= redis.call('HLEN', PARKED) then
  return {'no_batch', 'done', 0}
end
local page = redis.call('HSCAN', DATA, at.cursor, 'COUNT', request.count)
local answer = {'batch', at.cursor, page[1], accepted}
for i = 1, #page[2], 2 do
  local key, raw = page[2][i], page[2][i + 1]
  local format, _, expires = parse(raw)
  local is_older = format ~= request.target and not is_expired(expires)
  if is_older and redis.call('HEXISTS', PARKED, key) == 0 then
    answer[#answer + 1] = key
    answer[#answer + 1] = raw
  end
end
at.older = #answer > 4 and '1' or at.older
at.converter, at.incarnation = request.id, request.incarnation
at.until_ms = text(now_ms + request.lease_ms)
save_checkpoint()
return answer
