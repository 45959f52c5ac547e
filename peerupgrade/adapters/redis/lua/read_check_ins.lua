-- read_check_ins: returns the store's clock, and when each of some members last checked in. Refuses nothing.
local times = {}
for _, id in ipairs(cjson.decode(request.ids)) do
  local stored = redis.call('HGET', MEMBERS, id)
  if stored then -- every node may ask for every member, so the entry is not decoded
    times[#times + 1] = id
    times[#times + 1] = string.match(stored, '"checked_in_at_ms": ?"(%d+)"') or '0'
  end
end
return reply('check_ins', text(now_ms), times)
