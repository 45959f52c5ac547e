-- exclude: removes a member and leaves a tombstone. That registration (incarnation) is never admitted again.
--
-- Refuses during the store's quarantine (R16), and if another incarnation has registered since
-- (R2). Without the operator's confirmation that the node is stopped, also refuses for a member
-- without a lease, and while the store's side of the lease is running (R7). For a master, also
-- refuses if the store is unverified, a newer mastership has begun (R1) or the lease was renewed
-- (R2). For a stopped node that is expected back, it only ends the wait (R70).
local TOMBSTONE_MS = 30 * 24 * 3600 * 1000 -- longer than any lease or outage
local BY_LEASE_MS = 3600 * 1000 -- shorter, since a node whose lease has ended stops by itself
if not record or (record.identity ~= identity and quarantined()) then
  return reply('unverified') -- the store may have lost writes (R16)
end
if request.token ~= '' then
  if record.identity ~= identity then
    return reply('unverified') -- the store may have lost writes (R16)
  elseif is_fenced() then
    return reply('fenced') -- the caller is no longer the master (R1)
  end
end
local found, known = member(request.id)
local why = request.id .. ': ' .. request.reason
if not known and request.token == '' and stopped_node(request.id) then
  remove_member(request.id) -- it has left already, but this tells the master
  forget_stopped(request.id)
  add_history('excluded', request.by, why, record.acting)
  return reply('done')
end
if not known then
  return reply('not_member', tombstone(request.id))
end
if known.incarnation ~= request.incarnation then
  return reply('conflict') -- the node has registered again since the decision (R2)
end
if request.confirm_stopped == '' then
  if known.lease_ms == '0' then
    return refused('may_be_alive', found)
  elseif request.token ~= '' and request.lease_until_ms ~= known.lease_until_ms then
    return refused('lease_runs', found) -- the lease was renewed since the master's decision (R2)
  elseif now_ms < tonumber(known.lease_until_ms) then
    return refused('lease_runs', found) -- the node may still trust its lease (R7)
  end
end
remove_member(request.id)
forget_stopped(request.id)
if request.token ~= '' then
  note_crash(known)
end
local tombstones = redis.call('HGETALL', EXCLUDED)
for i = 1, #tombstones, 2 do
  local old = cjson.decode(tombstones[i + 1])
  if now_ms - old.at_ms > (old.by_lease == '1' and BY_LEASE_MS or TOMBSTONE_MS) then
    redis.call('HDEL', EXCLUDED, tombstones[i])
  end
end
redis.call('HSET', EXCLUDED, request.id, cjson.encode({
  id = request.id,
  incarnation = known.incarnation,
  token = known.token,
  by = request.by,
  reason = request.reason,
  at_ms = text(now_ms),
  by_lease = request.token ~= '' and '1' or '',
}))
publish(RECORD_CHANNEL, {kind = 'excluded', id = request.id, incarnation = known.incarnation})
is_routine = known.ephemeral == '1' and request.token ~= ''
if (record.partitions or '1') == '1' and (record.layout or '0') == '0' then
  add_history('excluded', request.by, why, record.acting)
else -- a newer record makes the master tell every partition, which then refuses this writer (R38)
  local era = math.max(tonumber(record.verification), tonumber(record.created_at_ms))
  local members_revision = redis.call('HGET', RECORD, '_members_revision')
  write({revision = text(record.revision + 1),
    exclusion = '[' .. text(era) .. ',' .. members_revision .. ']'}, 'excluded', request.by, why)
end
return reply('done')
