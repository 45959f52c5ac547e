-- lock_extend: extends the lock and stores the epoch (R30). On the store, where it follows _server, it
-- also broadcasts the master's heartbeat and the vacant jobs. A node whose epoch is 0 is not master yet.
--
-- Refuses if the lock has expired or belongs to another node; it is never created again.
-- KEYS: record, members, lock, epoch. ARGV: token, milliseconds, epoch, channel of the record or ''.
-- Returns the same as lock_acquire.
local epoch = redis.call('GET', KEYS[4]) or '0'
if redis.call('GET', KEYS[3]) ~= ARGV[1] then
  return {0, 0, epoch}
end
redis.call('PEXPIRE', KEYS[3], ARGV[2])
if tonumber(ARGV[3]) > tonumber(epoch) then
  epoch = ARGV[3]
  redis.call('SET', KEYS[4], epoch)
end
if ARGV[4] ~= '' and ARGV[3] ~= '0' then
  local known = redis.call('HMGET', KEYS[1], 'epoch', 'revision', '_members_revision')
  broadcast(ARGV[4], cjson.encode({
    kind = 'master_heartbeat',
    epoch = ARGV[3],
    record_epoch = known[1] or '0',
    revision = known[2] or '0',
    members_revision = known[3] or '0',
    ttl_ms = ARGV[2],
    identity = identity, -- luacheck: ignore 113 (only the store gets here, after _server)
    members = string.format('%d', redis.call('HLEN', KEYS[2])),
  }))
  announce_vacancies(ARGV[4]) -- luacheck: ignore 113 (likewise, after _job_locks)
end
return {1, 0, epoch}
