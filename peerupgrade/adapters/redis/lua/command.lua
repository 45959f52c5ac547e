-- command: starts or changes a rollout, requests a downgrade or a repartition, changes the holds or the
-- freezes, or ends the bake time or the wait for a vanished member.
--
-- Refuses if the record has changed since the operator's decision (R2).
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
if request.revision ~= record.revision then
  return reply('conflict') -- the decision was made from an outdated state (R2)
end
write({
  revision = text(record.revision + 1),
  rollout = request.rollout,
  rollout_end = request.rollout_end,
  downgrade = request.downgrade,
  hold = request.hold,
  hold_list = request.hold_list,
  hold_lapsed = request.hold and '',
  freezes = request.freezes,
  bake = request.bake,
  level_bake = request.level_bake,
  schema_bakes = request.schema_bakes,
  vanished = request.vanished,
  repartition = request.repartition,
}, request.kind, request.by, request.reason)
return reply('done')
