-- hold_job: takes the lock of one job if the request has no epoch. Otherwise it extends that lock, or
-- releases it if the request has no duration (R90).
--
-- A lock is given only if the job is offered to this node, and is never created again by an extension.
-- Refuses another generation, and a store whose new identity no node has noticed.
-- KEYS: those of _prelude, and the highest epoch.
if not record or request.generation ~= record.generation
  or (record.identity ~= identity and own._unverified_identity ~= identity) then
  return reply('unverified')
end
expire_locks()
local lock, is_offered = job_locks[request.name], offers[request.name] ~= nil
for _, barred in ipairs(offers[request.name] or {}) do
  is_offered = is_offered and barred ~= request.id
end
local epoch = '0'
if request.epoch == '0' then
  -- Whoever has won the master's lock meanwhile could choose an epoch below that of the job.
  if not lock and is_offered and redis.call('GET', LOCK) == own._master_token then
    local known = math.max(record.epoch, redis.call('GET', KEYS[6]) or 0)
    epoch = text(math.max(known + 1, now_ms - EPOCHS_BEGIN_MS))
    redis.call('SET', KEYS[6], epoch) -- the next master begins above it
  end
elseif lock and lock.node == request.id and lock.epoch == request.epoch then
  epoch = lock.epoch
end
if epoch ~= '0' and request.ttl_ms ~= '0' then
  job_locks[request.name] =
    {node = request.id, epoch = epoch, until_ms = text(now_ms + request.ttl_ms), ttl_ms = request.ttl_ms}
elseif epoch ~= '0' then
  job_locks[request.name] = nil
  announce_vacancies(RECORD_CHANNEL)
end
save_locks()
return reply('job_held', epoch, is_offered and '1' or '', text(now_ms))
