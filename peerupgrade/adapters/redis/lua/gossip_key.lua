-- gossip_key: returns the key that encrypts gossip. Refuses nothing.
--
-- KEYS: record, gossip key. ARGV: the key that the node offers, and that of _receipts.
-- The offer replaces a key that another server process has stored, because this store may be a copy.
local stored = redis.call('HMGET', KEYS[2], 'identity', 'key')
if stored[1] == identity and stored[2] then
  return {stored[2]}
end
redis.call('HSET', KEYS[2], 'identity', identity, 'key', ARGV[1])
return {ARGV[1]}
