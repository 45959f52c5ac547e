-- report: records the state of a member and its installed versions, renews its lease, and notes that
-- it has checked in. Notifies the master only of changes.
--
-- Changed versions are always recorded, but the member serves only once it is admitted with them
-- (R31). Refuses another generation, a request that arrives late, and an incarnation that is not
-- registered (R9).
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
if request.generation ~= record.generation then
  return refused('other_generation')
end
local _, known = member(request.id)
if not known or known.incarnation ~= request.incarnation then
  return reply('not_member', tombstone(request.id)) -- it comes from a process that is no longer registered (R9)
end
if is_late(request, known) then
  return reply('conflict')
end
known.health_since_ms = health_since(known, request.health)
local replaced = known.installed_key ~= request.installed_key
  or known.lowest_key ~= request.lowest_key
local rewritten = known.installed ~= request.installed -- perhaps only another build
known.installed, known.installed_key = request.installed, request.installed_key
known.lowest, known.lowest_key = request.lowest, request.lowest_key
if replaced and request.membership == 'serving' then
  request.membership = 'standby'
end
local changed = replaced or rewritten or known.operating_key ~= request.operating_key
local REPORTED = {'membership', 'acknowledged_revision', 'operating_revision', 'failure',
  'turn_progress', 'health', 'preparation', 'delays_ms', 'process'}
for _, name in ipairs(REPORTED) do
  changed = changed or known[name] ~= request[name]
  known[name] = request[name]
end
known.operating, known.operating_key = request.operating, request.operating_key
known.number = request.number
known.lease_until_ms = lease_until(known.lease_ms)
if (known.check_in_ms or '0') ~= '0' then
  known.checked_in_at_ms = text(now_ms)
end
if changed then
  known.changed_at_ms = text(now_ms)
  put_member(known)
else
  redis.call('HSET', MEMBERS, request.id, cjson.encode(known)) -- the master reads these times when it needs them
end
return reply('reported', text(now_ms))
