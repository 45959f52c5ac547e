-- decide_migration: stores an operator's order to run a migration, or to let a hook count as finished.
--
-- Refuses an unverified store (R16), and a record that has changed since the order was checked (R2).
-- KEYS: those of _prelude, and the hash of the hooks.
local STEPS = KEYS[6]
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
if request.revision ~= record.revision then
  return reply('conflict') -- the decision was made from an outdated state (R2)
end
write({revision = text(record.revision + 1), migration_notes = request.notes}, request.kind, request.by, request.reason)
if request.is_done == '1' then
  -- Any checkpoint is dropped. One from a backup could say that a rollback is still safe.
  redis.call('HSET', STEPS, request.phase .. ' ' .. request.version_key .. ' ' .. request.name, cjson.encode({
    phase = request.phase,
    version = request.version,
    version_key = request.version_key,
    name = request.name,
    finished = '1',
  }))
end
return reply('done')
