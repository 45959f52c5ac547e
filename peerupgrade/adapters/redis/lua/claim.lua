-- claim: assigns the next epoch to the holder of the lock. The epoch is the new master's fencing token.
-- A repeated claim with the same lock token returns the same epoch.
--
-- The epoch is above every one that the store, a lock server or the node knows (R30). Refuses if
-- the lock is not held with this token, and if the store's identity has changed and no node has
-- attached yet.
if not record or (record.identity ~= identity and own._unverified_identity ~= identity) then
  return reply('unverified') -- the store may have forgotten the newest epochs (R30)
end
if redis.call('GET', LOCK) ~= request.token then
  return refused('not_held')
end
if own._master_token ~= request.token then
  put({_master_token = request.token})
  local known = math.max(tonumber(record.epoch), tonumber(request.epoch_floor))
  local epoch = known + 1
  if record.identity ~= identity then
    -- Another server may be in use as the store, too, so a random gap keeps their epochs apart.
    local drawn = 0
    for i = 1, #request.token do
      drawn = (31 * drawn + string.byte(request.token, i)) % 1000
    end
    epoch = skip_forgotten_numbers(known) + drawn
  end
  write({epoch = text(epoch), master = request.id}, 'master', request.id, '')
end
return reply('claimed')
