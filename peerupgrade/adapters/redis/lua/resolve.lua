-- resolve: applies an operator's decision about documents that could not be converted: retry, skip
-- or delete.
--
-- Refuses while the store is unverified (R16), and while data is moved (R39). KEYS: those of _prelude and _data.
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
if (record.repartition or '') ~= '' then
  return reply('conflict') -- documents are being moved between partitions (R39)
end
local keys = {}
for _, key in ipairs(redis.call('HKEYS', PARKED)) do
  if request.key == '' or request.key == key then
    keys[#keys + 1] = key
  end
end
for _, key in ipairs(keys) do
  if request.action == 'retry' then
    redis.call('HDEL', PARKED, key)
  else
    local raw = drop(key)
    if request.action == 'skip' and raw then
      redis.call('HSET', SKIPPED, key, raw)
    end
  end
end
local number = #keys + request.done
if number > 0 then
  local what = request.key ~= '' and request.key or text(number) .. ' records'
  local inputs = request.collection .. '/' .. what
  add_history('parked: ' .. request.action, request.by, inputs, record.acting)
end
return reply('resolved', text(number))
