-- init: creates the cluster record, unless there is one. Refuses nothing.
--
-- A cluster that has not formed yet has nothing to lose, so it starts over on a new server.
if not record or (record.acting == '' and record.identity ~= identity) then
  local new = request.record
  new.created_at_ms = text(now_ms)
  new.hold = record and record.hold or ''
  new.hold_list = record and record.hold_list or ''
  new.identity = identity
  remove_all_members()
  redis.call('HINCRBY', RECORD, '_members_revision', 1)
  -- The store may have been wiped: nodes with a persisted record can attach in the quarantine.
  put({
    _incarnations = record and skip_forgotten_numbers(own._incarnations or '0') or '0',
    _master_token = '',
    _unverified_identity = identity,
  })
  put_quarantine(now_ms + request.quarantine_ms, now_ms + request.quarantine_ms)
  write(new, 'created', '', '')
end
return reply('view')
