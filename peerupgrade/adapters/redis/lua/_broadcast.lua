-- Publishes a JSON object. `target` is the number of the caller's database, followed by the channel.
-- All databases of a server share its channels, so the message ends with that number; see bus.py.
local function broadcast(target, json)
  local database, channel = string.match(target, '^(%d*)(.*)$')
  redis.call('PUBLISH', channel, string.sub(json, 1, -2) .. ',"database":"' .. database .. '"}')
end
