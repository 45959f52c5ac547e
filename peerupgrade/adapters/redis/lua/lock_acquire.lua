-- lock_acquire: sets the master's lock if it is free or already held with this token, as in Redlock.
--
-- KEYS: record, members, lock, epoch. ARGV: token, milliseconds.
-- Returns whether it was granted, the remaining milliseconds of another node's lock, and the
-- highest known epoch.
local holder = redis.call('GET', KEYS[3])
local epoch = redis.call('GET', KEYS[4]) or '0'
if holder and holder ~= ARGV[1] then
  -- A token ends with the duration of its lock. More is left only if the clock was set back (R95).
  local ttl_ms = string.match(holder, '/(%d+)$')
  if ttl_ms and redis.call('PTTL', KEYS[3]) > tonumber(ttl_ms) then
    redis.call('PEXPIRE', KEYS[3], ttl_ms)
  end
  return {0, redis.call('PTTL', KEYS[3]), epoch}
end
redis.call('SET', KEYS[3], ARGV[1], 'PX', ARGV[2])
return {1, 0, epoch}
