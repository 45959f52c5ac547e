-- lock_release: deletes the lock and notifies the other nodes. Refuses if it is not held with
-- this token.
--
-- KEYS: record, members, lock, epoch. ARGV: token, channel of the record or '', successor or ''.
-- Returns the same as lock_acquire.
local epoch = redis.call('GET', KEYS[4]) or '0'
if redis.call('GET', KEYS[3]) ~= ARGV[1] then
  return {0, 0, epoch}
end
redis.call('DEL', KEYS[3])
if ARGV[2] ~= '' then
  broadcast(ARGV[2], cjson.encode({kind = 'lock_released', successor = ARGV[3]}))
end
return {1, 0, epoch}
