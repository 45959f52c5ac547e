-- Follows _clock where the server process matters. KEYS[1] is the record.
--
-- Identifies the server process and its last promotion: a restart or failover changes it. The
-- replication id itself also changes when the first replica attaches, and then nothing is lost.
local replication = redis.call('INFO', 'replication')
if not string.find(replication, 'role:master', 1, true) then
  return redis.error_reply('READONLY this is a replica') -- its data may be outdated
end
local function id_in(info, name) -- a pattern would be tried at every character
  local _, ends = string.find(info, name, 1, true)
  return ends and string.match(info, '^%x+', ends + 1)
end
local run_id = id_in(redis.call('INFO', 'server'), 'run_id:')
local promotion = id_in(replication, 'master_replid2:')
if not (run_id and promotion) then
  return redis.error_reply('ERR no run_id or master_replid2 in INFO')
end
run_id = run_id .. ':'
local identity = run_id .. promotion
if not string.find(promotion, '[^0]') then
  -- After an hour without replicas, a server forgets its last promotion.
  for _, known in ipairs({'_unverified_identity', 'identity'}) do
    known = redis.call('HGET', KEYS[1], known)
    if known and string.sub(known, 1, #run_id) == run_id then
      identity = known
    end
  end
end
-- Replicas that still synchronise cannot confirm a write.
local _, replicas = string.gsub(replication, 'state=online', '')
if string.find(replication, 'min_slaves_good_slaves', 1, true) then
  replicas = math.max(1, replicas) -- Redis before 6.2.7 lets scripts write without the required ones
end
