-- leave: removes a member at its own request. Refuses any incarnation but the registered one.
-- A worker stays on standby for one last lease, so that no raise locks its replacement out (R52).
-- A node that is expected back leaves a note, for which a raise may wait (R70).
-- In an unverified store, the note of any node that has served shows that its release is in use (R74).
if not record or request.generation ~= record.generation then
  return reply('unverified')
end
local _, known = member(request.id)
if not known or known.incarnation ~= request.incarnation then
  return reply('not_member', '')
end
if request.has_failed == '1' then
  note_crash(known)
  if known.ephemeral ~= '1' or not is_healthy(known) then -- a job may end with an error
    pcall(put, {_failed_member = cjson.encode({ -- only for `why`; a full store must let it leave
      id = known.id,
      installed = {key = known.installed_key, text = known.installed},
      joined_at_ms = known.joined_at_ms,
      seen_at_ms = text(now_ms),
      at_ms = text(now_ms),
    })})
  end
end
local is_noted = request.is_expected_back == '1' or (request.was_serving == '1' and record.identity ~= identity)
local stopped = is_noted and {
  id = known.id,
  installed = {key = known.installed_key, text = known.installed},
  at_ms = text(now_ms),
  is_upgraded_in_place = known.is_upgraded_in_place == '1',
  was_serving = request.was_serving == '1',
  is_expected_back = request.is_expected_back == '1',
} or nil
local earlier = stopped_node(known.id) -- it is still there if the node has not been admitted since
if earlier and earlier.was_serving and request.was_serving ~= '1' then
  stopped, earlier.is_expected_back = earlier, earlier.is_expected_back and is_noted
end
if request.linger_ms == '0' then
  remove_member(request.id, stopped)
else
  known.membership, known.operating, known.operating_key = 'standby', '', ''
  known.lease_ms, known.lease_until_ms = request.linger_ms, lease_until(request.linger_ms)
  known.changed_at_ms = text(now_ms)
  put_member(known)
end
forget_stopped(request.id, stopped)
is_routine = known.ephemeral == '1' or request.linger_ms ~= '0'
add_history('left', request.id, 'installed ' .. known.installed, record.acting)
return reply('done')
