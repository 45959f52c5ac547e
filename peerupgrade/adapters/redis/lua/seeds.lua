-- seeds: returns the gossip addresses of a few random members. Refuses nothing.
-- Members that have been silent since this server started are left out. In a copy of a store, they belong to
-- the cluster that it was copied from.
local DRAWN = 6
local since_ms = tonumber(own._unverified_since_ms or '0')

-- The rules of core/model/networks.py: no node is sent to the loopback interface of another machine.
local function shares_network(other)
  if (other.loopback or '') == '' or request.network == '' then
    return true
  end
  local is_local = other.gossip:find('^127%.') or other.gossip:find('^%[::1%]')
  return request.network == (is_local and other.loopback or '*')
end

local addresses = {}
local drawn = redis.call('HRANDFIELD', MEMBERS, DRAWN, 'WITHVALUES')
for i = 1, #drawn, 2 do
  local other = cjson.decode(drawn[i + 1])
  local is_current = tonumber(other.changed_at_ms) >= since_ms
  if drawn[i] ~= request.id and is_current and (other.gossip or '') ~= '' and shares_network(other) then
    addresses[#addresses + 1] = other.gossip
  end
end
return reply('seeds', addresses)
