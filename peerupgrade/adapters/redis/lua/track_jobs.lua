-- track_jobs: adds, renews and ends the records of a backlog, together with its index.
--
-- Refuses an outdated layout (R39). If the request names a writer, it refuses an outdated one as write does (R8).
-- KEYS: record, members, and those of _job_index and _data.
-- ARGV: id, incarnation, generation and revision of the raise, separated by blanks, or ''; layout, collection, and
-- run id of the server or 'anonymous'; then for each change: 'add', 'renew' or 'end', key, payload, queue,
-- milliseconds until it is due, milliseconds to live or 0. For an end, that is how long it is remembered.
local writer, layout, collection, process = unpack(ARGV, 1, 4)
local FORMAT = '0' -- as in core/data/open_jobs.py
local id, incarnation, generation, raised_revision = string.match(writer, '^(%S+) (%S+) (%S*) (%S+)$')
local refused = id and stale(id, incarnation, generation, raised_revision, layout)
if refused then
  return {'stale', refused}
end
if (redis.call('HGET', KEYS[1], 'layout') or '0') ~= layout then
  return {'stale', 'layout'}
end

local function is_open(key)
  local raw = redis.call('HGET', DATA, key)
  return raw and not is_expired((select(3, parse(raw))))
end

local function has_ended(key)
  return now_ms < tonumber(redis.call('ZSCORE', ENDED, key) or 0)
end

local function end_job(key, remembered_ms)
  drop(key)
  if receives_documents then
    bury(key)
  end
  if remembered_ms ~= '0' then
    redis.call('ZADD', ENDED, text(now_ms + remembered_ms), key)
    redis.call('SADD', COLLECTIONS, collection)
  end
end

local function open_job(key, payload, queue, due_in_ms, ttl_ms)
  local stamp, earlier = next_stamp(collection, layout, process), unindex(key)
  store(key, FORMAT, text(stamp), ttl_ms == '0' and '0' or text(now_ms + ttl_ms), payload)
  index(key, payload, queue == '' and earlier and select(3, group_of(earlier)) or queue, now_ms + due_in_ms)
  return stamp
end

local most, was_current = math.max(PURGED_MAX, 2 * (#ARGV - 4) / 6), has_followed_all_writes()
purge(most)
for _, key in ipairs(redis.call('ZRANGEBYSCORE', ENDED, 1, now_ms, 'LIMIT', 0, most)) do
  redis.call('ZREM', ENDED, key)
end
local answer = {'written'}
for i = 5, #ARGV, 6 do
  local action, key, stamp = ARGV[i], ARGV[i + 1], 0
  if action == 'end' then
    end_job(key, ARGV[i + 5])
  elseif (action == 'renew' and is_open(key)) or (action == 'add' and not is_open(key) and not has_ended(key)) then
    stamp = open_job(unpack(ARGV, i + 1, i + 5))
  end
  answer[#answer + 1] = stamp
end
if was_current and has_given_stamp then
  redis.call('HSET', STATE, 'mark', mark())
end
return answer
