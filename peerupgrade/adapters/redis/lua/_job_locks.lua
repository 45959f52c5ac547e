-- Follows _clock and _broadcast in the scripts about the jobs that the master leaves to other nodes (R90).
-- core/model/job_locks.py explains offers and job locks. Both are kept in the record's hash, KEYS[1].
local about_jobs = redis.call('HMGET', KEYS[1], 'epoch', '_offered_epoch', '_offered', '_job_locks')
local offers = about_jobs[2] and about_jobs[2] == about_jobs[1] and cjson.decode(about_jobs[3]) or {}
local job_locks = cjson.decode(about_jobs[4] or '{}')

-- Removes the expired locks, and shortens those that a step of the clock has prolonged.
local function expire_locks()
  for name, lock in pairs(job_locks) do
    lock.until_ms = text(math.min(lock.until_ms, now_ms + lock.ttl_ms))
    if now_ms >= tonumber(lock.until_ms) then
      job_locks[name] = nil
    end
  end
end

local function save_locks()
  redis.call('HSET', KEYS[1], '_job_locks', cjson.encode(job_locks))
end

-- Broadcasts the offered jobs without a lock. One that lasts too long counts as none, because the next
-- request corrects it.
local function announce_vacancies(channel)
  local names = {}
  for name in pairs(offers) do
    local lock = job_locks[name]
    local left_ms = lock and lock.until_ms - now_ms or 0
    if left_ms <= 0 or left_ms > tonumber(lock.ttl_ms) then
      names[#names + 1] = name
    end
  end
  if #names > 0 then
    table.sort(names)
    broadcast(channel, cjson.encode({kind = 'jobs_vacant', names = cjson.encode(names)}))
  end
end
