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

-- Notes the leases and the bake time that a new master is the first to find ended. That master waits a
-- while before it acts on them, and its successors continue the wait.
local function note_overdue()
  for _, stored in ipairs(redis.call('HVALS', MEMBERS)) do
    -- Decoding thousands of members would delay the failover.
    local until_ms = tonumber(string.match(stored, '"lease_until_ms": ?"(%d+)"') or '0')
    local fields = until_ms > 0 and until_ms <= now_ms and cjson.decode(stored)
    if fields and tonumber(fields.missed_at_ms or '0') < until_ms then
      fields.missed_at_ms = text(now_ms)
      redis.call('HSET', MEMBERS, fields.id, cjson.encode(fields))
    end
  end
  local ends_ms = (record.bake or '') ~= '' and cjson.decode(record.bake).ends_at_ms or 0
  if tonumber(own._bake_due_ms or '0') < ends_ms and ends_ms <= now_ms then
    put({_bake_due_ms = text(now_ms)})
  end
end

if own._master_token ~= request.token then
  put({_master_token = request.token})
  local known = math.max(tonumber(record.epoch), tonumber(request.epoch_floor))
  local epoch = epoch_after(known, next_number)
  if record.identity ~= identity then
    -- Another server may be in use as the store, too, so a random gap keeps their epochs apart.
    local drawn = 0
    for i = 1, #request.token do
      drawn = (31 * drawn + string.byte(request.token, i)) % 1000
    end
    epoch = epoch_after(known, skip_forgotten_numbers) + drawn
  else
    note_overdue()
  end
  local _, master = member(request.id)
  is_routine = master and master.ephemeral == '1'
  write({epoch = text(epoch), master = request.id}, 'master', request.id, '')
end
return reply('claimed')
