-- Comes first where the server process matters. KEYS[1] is the record.
--
-- `identity` identifies the server process and its last promotion: a restart or failover changes it. The
-- replication id itself also changes when the first replica attaches, and then nothing is lost.
-- A server that does not tell a script these things is anonymous, and _receipts keeps an identity for it.
local ANONYMOUS, LEDGER = 'anonymous:', string.sub(KEYS[1], 1, -#'record' - 1) .. 'receipts'
local function info(section)
  local _, answer = pcall(redis.pcall, 'INFO', section) -- some servers raise their refusal even so
  return type(answer) == 'string' and answer or ''
end
local function id_in(section, name) -- a pattern would be tried at every character
  local _, ends = string.find(section, name, 1, true)
  return ends and string.match(section, '^%x+', ends + 1)
end

local replication = info('replication')
if string.find(replication, 'role:slave', 1, true) or string.find(replication, 'role:replica', 1, true) then
  return redis.error_reply('READONLY this is a replica') -- its data may be outdated
end
local promotion = id_in(replication, 'master_replid2:')
local run_id = promotion and id_in(info('server'), 'run_id:')
local known_identities = redis.call('HMGET', KEYS[1], '_unverified_identity', 'identity')

-- True while another Redis user works here that may not call INFO. With two identities, its nodes and ours
-- would distrust the store in turns, for ever.
local function is_anonymous_to_others()
  return string.find(known_identities[1] or known_identities[2] or '', ANONYMOUS, 1, true)
    and redis.call('TIME')[1] * 1000 < tonumber(redis.call('HGET', LEDGER, 'needed_until_ms') or '0')
end

local is_anonymous = not run_id or is_anonymous_to_others()
local identity
if is_anonymous then
  identity = ANONYMOUS .. (redis.call('HGET', LEDGER, 'renamed_ms') or '0')
else
  identity = run_id .. ':' .. promotion
  -- After an hour without replicas, a server forgets its last promotion.
  for _, known in ipairs(string.find(promotion, '[^0]') and {} or known_identities) do
    if known and string.sub(known, 1, #run_id + 1) == run_id .. ':' then
      identity = known
    end
  end
end
local receipt -- set by _receipts, on an anonymous store only

-- Replicas that still synchronise cannot confirm a write.
local _, replicas = string.gsub(replication, 'state=online', '')
if string.find(replication, 'min_slaves_good_slaves', 1, true) then
  replicas = math.max(1, replicas) -- Redis before 6.2.7 lets scripts write without the required ones
end
