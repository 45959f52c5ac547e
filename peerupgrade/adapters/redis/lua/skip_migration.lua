-- skip_migration: marks a migration that has begun as finished, on an operator's order.
--
-- Refuses an unverified store (R16), and a migration that has not begun or is finished. KEYS: those
-- of _prelude, and the hash of the hooks.
local STEPS = KEYS[6]
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
local key = 'migration ' .. request.version_key .. ' ' .. request.name
local found = redis.call('HGET', STEPS, key)
local known = found and cjson.decode(found)
if not known or known.finished == '1' then
  return refused('no_migration')
end
known.finished, known.failure = '1', ''
redis.call('HSET', STEPS, key, cjson.encode(known))
local kind = 'migration skipped: ' .. request.version .. ' ' .. request.name
add_history(kind, request.by, request.reason, record.acting)
return reply('done')
