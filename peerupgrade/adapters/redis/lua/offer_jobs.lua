-- offer_jobs: replaces the master's offers, and returns the names of the jobs that are still locked (R90).
--
-- Refuses a former master, a request that arrives late, and a store whose new identity no node has noticed.
if not record or (record.identity ~= identity and own._unverified_identity ~= identity) then
  return reply('unverified') -- the store may have forgotten a newer master
end
if is_fenced() then
  return reply('fenced')
end
if own._offered_epoch == request.epoch and is_late(request, {number = own._offered_number}) then
  return reply('conflict')
end
put({
  _offered = request.jobs,
  _offered_epoch = request.epoch,
  _offered_number = request.number,
  _jobs_side_by_side = request.side_by_side,
})
offers = cjson.decode(request.jobs)
expire_locks()
save_locks()
announce_vacancies(RECORD_CHANNEL)
local locked = {}
for name in pairs(job_locks) do
  locked[#locked + 1] = name
end
return reply('jobs_offered', locked)
