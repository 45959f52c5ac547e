-- first_format: reads a cluster that peerupgrade 0.1.0 has stored, or replaces it in one transaction.
--
-- KEYS: record, members, steps, lock, collections. ARGV: nothing, or the digest of what was read,
-- and the new hashes as JSON. Refuses while a master of an older release holds the lock. If another
-- node has replaced it already, or it was deleted, that is the end; if something has changed, it must
-- be read again.
local LOCK, COLLECTIONS = KEYS[4], KEYS[5]
local is_gone = redis.call('HEXISTS', KEYS[1], 'generation') == 0
if is_gone or redis.call('HEXISTS', KEYS[1], 'scheme') == 1 then
  return {'converted'}
elseif redis.call('EXISTS', LOCK) == 1 then
  return {'in_use', redis.call('HGET', KEYS[1], 'master') or ''}
end
local found = {}
for i = 1, 3 do
  found[i] = redis.call('HGETALL', KEYS[i])
end
local digest = redis.sha1hex(cjson.encode(found))
if digest ~= ARGV[1] then
  return {'read', digest, unpack(found)}
end

-- Older releases had another id of the server process.
local before = string.gsub(identity, ':.*', ':')
  .. (id_in(replication, 'master_replid:') or '')
local new = cjson.decode(ARGV[2])
for _, name in ipairs({'identity', '_unverified_identity'}) do
  if new[1][name] == before then
    new[1][name] = identity
  end
end
for i = 1, 3 do
  redis.call('DEL', KEYS[i])
  for name, value in pairs(new[i]) do
    redis.call('HSET', KEYS[i], name, value)
  end
end
for _, name in ipairs(redis.call('SMEMBERS', COLLECTIONS)) do
  local about = string.gsub(COLLECTIONS, 'collections$', '') .. 'about:' .. name
  local started_at_ms = redis.call('HGET', about, 'began_at_ms')
  if started_at_ms then
    redis.call('HSET', about, 'started_at_ms', started_at_ms)
    redis.call('HDEL', about, 'began_at_ms')
  end
end
return {'converted'}
