-- The index of a backlog, by which its open jobs are counted in one step. This part follows _data.
--
-- The records are the truth, and the index is derived from them. Other scripts change records without the index:
-- those of release 0.6.0, and those that move or delete documents. The index notices that by itself. A foreign
-- write changes the collection's stamp or its number of imports, and a foreign deletion leaves an entry too many.
--
-- KEYS 3 to 6 are:
--   INDEX    sorted set, ordered by its entries' text: payload, 0, queue, 0, due time in 13 digits, key
--   ENTRIES  hash: key -> its entry in INDEX
--   ENDED    sorted set: keys of jobs that have ended before their record may arrive, by when that is forgotten
--   STATE    hash: the last mark that the index has followed, the progress of its repair, and for each payload
--            the number of entries that it has ever had
local INDEX, ENTRIES, ENDED, STATE = unpack(KEYS, 3, 6) -- luacheck: ignore 211
local ADDED = 'added '

local function mark()
  local stamp, imports = unpack(redis.call('HMGET', ABOUT, 'stamp', 'imports'))
  return (stamp or '') .. ' ' .. (imports or '')
end

local function has_followed_all_writes()
  return (redis.call('HGET', STATE, 'mark') or ' ') == mark()
end

local function padded(at_ms)
  return string.format('%013.0f', at_ms)
end

-- Removes the entry of a key, and returns it.
local function unindex(key)
  local entry = redis.call('HGET', ENTRIES, key)
  if entry then
    redis.call('HDEL', ENTRIES, key)
    redis.call('ZREM', INDEX, entry)
  end
  return entry
end

local function index(key, payload, queue, due_ms)
  local entry = payload .. '\0' .. queue .. '\0' .. padded(due_ms) .. key
  redis.call('HSET', ENTRIES, key, entry)
  redis.call('ZADD', INDEX, 0, entry)
  redis.call('HINCRBY', STATE, ADDED .. payload, 1)
end

-- Returns the beginning that an entry shares with its whole group, and the payload and the queue in it.
local function group_of(entry)
  return string.match(entry, '^(([^%z]*)%z([^%z]*)%z)')
end

local drop_record = drop
drop = function(key) -- `purge` calls this, too
  unindex(key)
  return drop_record(key)
end
