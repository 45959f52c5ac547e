-- Follows _data in the scripts that give documents new stamps.
local LOST_MAX, YOUNG_MS = 2 ^ 24, 60000

-- Readers may know stamps of writes that this server process has lost, so none is used again. If a
-- collection is missing in a cluster that is not new, all of it may be lost.
-- An anonymous store may have lost writes at any moment, so its stamps keep up with the microseconds.
local function skip_forgotten_stamps(collection, layout, process)
  local skipped = LOST_MAX
  if process == 'anonymous' then
    redis.call('SADD', COLLECTIONS, collection)
    skipped = math.max(0, time[1] * 1e6 + time[2] - (redis.call('HGET', ABOUT, 'stamp') or 0))
  elseif redis.call('HEXISTS', ABOUT, 'stamp') == 0 then
    redis.call('SADD', COLLECTIONS, collection)
    local age_ms = now_ms - (redis.call('HGET', KEYS[1], 'created_at_ms') or now_ms)
    skipped = tonumber(layout) * 2 ^ 40 + (age_ms > YOUNG_MS and age_ms or 0)
  end
  redis.call('HINCRBY', ABOUT, 'stamp', text(skipped))
  redis.call('HSET', ABOUT, 'process', process)
end

local has_given_stamp = false

-- Returns a new stamp. `process` is the run id of the server, or 'anonymous'.
local function next_stamp(collection, layout, process)
  if not has_given_stamp and (process == 'anonymous' or redis.call('HGET', ABOUT, 'process') ~= process) then
    skip_forgotten_stamps(collection, layout, process)
  end
  has_given_stamp = true
  return redis.call('HINCRBY', ABOUT, 'stamp', 1)
end
