-- read_all: returns the record, members, exclusions, the store's clock, the counters of each
-- collection, and the progress of hooks. Refuses nothing. Before that, it removes expired
-- documents: nobody sees them, but as long as they are counted, they can hold back an upgrade.
--
-- KEYS: those of _prelude, the set of all collections and the hash of the hooks. The keys of a
-- collection end with its name and are in the same slot.
local PREFIX = string.match(KEYS[6], '^(.*:)collections$')
local PURGED_BY_READ = 1000
if request.calls_roll == '1' then
  publish(RECORD_CHANNEL, {kind = 'roll_call'}) -- every member answers with a report (R56)
end
local collections = {}
for _, name in ipairs(redis.call('SMEMBERS', KEYS[6])) do
  DATA, ABOUT = PREFIX .. 'data:' .. name, PREFIX .. 'about:' .. name
  EXPIRY, PARKED = PREFIX .. 'expiry:' .. name, PREFIX .. 'parked:' .. name
  pcall(purge, PURGED_BY_READ) -- a store that refuses writes can still be read
  collections[#collections + 1] = name
  collections[#collections + 1] = redis.call('HGETALL', ABOUT)
  collections[#collections + 1] = redis.call('HGETALL', PARKED)
  collections[#collections + 1] = text(redis.call('HLEN', PREFIX .. 'skipped:' .. name))
end
local members = redis.call('HGETALL', MEMBERS)
for i = 1, #members, 2 do
  members[i + 1] = pull_back_member(members[i], members[i + 1])
end
local wants_all = request.all_hooks == '1' or not record
return reply('all', members, redis.call('HGETALL', EXCLUDED), text(now_ms),
  collections, wants_all and redis.call('HGETALL', KEYS[7]) or current_hooks(KEYS[7]))
