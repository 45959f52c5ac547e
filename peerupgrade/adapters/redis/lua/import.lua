-- import: copies documents from the previous partitions, unless this partition already has their keys (R39).
--
-- Refuses while no documents are moved here, because a copy that arrives late could be outdated.
-- KEYS: record, writers, and those of _data.
-- ARGV: collection and layout; then for each document: key, format or '' if it does not exist, stamp,
-- time of expiry, payload.
local collection, layout = ARGV[1], ARGV[2]
local record_identity, current = unpack(redis.call('HMGET', KEYS[1], 'identity', 'layout'))
if record_identity ~= identity then
  return {'stale', 'fence'}
end
if not receives_documents or current ~= layout then
  return {'stale', 'layout'}
end
for i = 3, #ARGV, 5 do
  local key, format = ARGV[i], ARGV[i + 1]
  if redis.call('HEXISTS', DATA, key) == 0 then
    if format == '' or format == '-' then
      bury(key)
    else
      store(key, format, ARGV[i + 2], ARGV[i + 3], ARGV[i + 4])
    end
  end
end
redis.call('SADD', COLLECTIONS, collection)
redis.call('HINCRBY', ABOUT, 'imports', 1) -- even if nothing has changed: the replicas confirm a write
return {'imported', replicas}
