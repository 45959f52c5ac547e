-- The storage of documents. This part follows _clock in the scripts about shared data.
--
-- The last six KEYS are:
--   DATA         hash: key -> document
--   ABOUT        hash: last stamp, run id of the server that gave it, number of documents by format,
--                checkpoint of the conversion, formats from which documents were converted,
--                the loss that an operator has accepted
--   EXPIRY       sorted set: keys that expire, by time
--   PARKED       hash: key -> why the document could not be converted
--   SKIPPED      hash: documents that an operator has set aside
--   COLLECTIONS  set: names of all collections
-- A document is a line of text (pu1, format, stamp, time of expiry or 0), followed by the payload.
local DATA, ABOUT, EXPIRY, PARKED, SKIPPED, COLLECTIONS = unpack(KEYS, #KEYS - 5)
local PURGED_MAX = 20 -- expired documents that one request removes, unless it says otherwise
-- While documents are moved to this partition, deleted and expired ones are kept, because they prove
-- that a copy which arrives later is outdated (R39). Deleted ones have the format '-'.
local receives_documents = false

-- Returns format, stamp and time of expiry as text, and the position of the payload.
local function parse(raw)
  return string.match(raw, '^pu1 (%S+) (%d+) (%d+)\n()')
end

local function encode(format, stamp, expires, payload)
  return 'pu1 ' .. format .. ' ' .. stamp .. ' ' .. expires .. '\n' .. payload
end

local function is_expired(expires)
  return expires ~= '0' and tonumber(expires) <= now_ms
end

local function count(format, by)
  if format == '-' then
    return
  end
  if redis.call('HINCRBY', ABOUT, 'count ' .. format, by) <= 0 then
    redis.call('HDEL', ABOUT, 'count ' .. format)
  end
end

-- Returns the number of documents in each format other than the target, and the sum of those numbers.
local function older_counts(target)
  local found, sum, about = {}, 0, redis.call('HGETALL', ABOUT)
  for i = 1, #about, 2 do
    local format = string.match(about[i], '^count (%S+)$')
    if format and format ~= target then
      found[format] = tonumber(about[i + 1])
      sum = sum + found[format]
    end
  end
  return found, sum
end

-- Deletes a document, lowers the counter of its format, and forgets its failed conversion.
local function drop(key)
  local raw = redis.call('HGET', DATA, key)
  if raw then
    local format, _, expires = parse(raw)
    redis.call('HDEL', DATA, key)
    redis.call('HDEL', PARKED, key)
    if expires ~= '0' then
      redis.call('ZREM', EXPIRY, key)
    end
    count(format, -1)
  end
  return raw
end

-- Leaves a marker that a key has no document, so that a late copy cannot bring the document back.
local function bury(key)
  redis.call('HSET', DATA, key, encode('-', '0', '1', ''))
  redis.call('ZADD', EXPIRY, 1, key)
end

-- Writes a document, whatever the format of its predecessor.
local function store(key, format, stamp, expires, payload)
  local raw = redis.call('HGET', DATA, key)
  local before, expired_before = false, '0'
  if raw then
    local _
    before, _, expired_before = parse(raw)
    redis.call('HDEL', PARKED, key)
  end
  redis.call('HSET', DATA, key, encode(format, stamp, expires, payload))
  if expires ~= '0' then
    redis.call('ZADD', EXPIRY, expires, key)
  elseif expired_before ~= '0' then
    redis.call('ZREM', EXPIRY, key)
  end
  if before ~= format then
    if before then
      count(before, -1)
    end
    count(format, 1)
  end
end

-- Deletes some of the expired documents, the oldest first.
local function purge(most)
  if receives_documents then
    return
  end
  most = most or PURGED_MAX
  for _, key in ipairs(redis.call('ZRANGEBYSCORE', EXPIRY, 1, now_ms, 'LIMIT', 0, most)) do
    drop(key)
  end
end

-- Returns what is outdated about a writer, or nil: 'member' or 'acting' (R8), or the 'layout' of the
-- partitions (R39). A conversion names no layout, because nothing is converted while the layout changes.
local function stale(id, incarnation, generation, raised_revision, layout)
  local known = redis.call('HMGET', KEYS[1], 'generation', 'raised_revision', 'layout')
  local found = redis.call('HGET', KEYS[2], id)
  -- Decoding the member would take longer than all the rest. Quotes within its texts are escaped.
  local named = '"incarnation":"' .. incarnation .. '"'
  if known[1] ~= generation or incarnation == '0' -- no node has incarnation 0
    or not found or not string.find(found, named, 1, true) then
    return 'member'
  end
  if known[2] ~= raised_revision then
    return 'acting'
  end
  if layout and layout ~= (known[3] or '0') then
    return 'layout'
  end
end

-- True if a job, or with '' a hook, no longer holds the lock that gave it its epoch (R72).
local function is_replaced(job, epoch)
  local masters, locks = unpack(redis.call('HMGET', KEYS[1], 'epoch', '_job_locks'))
  local lock = cjson.decode(locks or '{}')[job]
  return epoch ~= (lock and now_ms < tonumber(lock.until_ms) and lock.epoch or masters)
end
