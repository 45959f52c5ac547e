-- Follows _data in the scripts of a partition, which checks writes against its copy of the cluster record (R38).
local repartition, partitions = unpack(redis.call('HMGET', KEYS[1], 'repartition', 'partitions'))
if (repartition or '') ~= '' then
  receives_documents = text(cjson.decode(repartition).to) == partitions -- luacheck: ignore 331
end

local is_stale = stale
local function stale(...) -- luacheck: ignore 411
  if redis.call('HGET', KEYS[1], 'identity') ~= identity then
    return 'fence'
  end
  return is_stale(...)
end

-- A partition does not know the tokens of masters, so it recognises a replaced master by its epoch alone.
local function is_fenced() -- luacheck: ignore 411
  -- luacheck: ignore 113 (only scripts that follow _prelude call this)
  return not record or tonumber(request.epoch) < tonumber(record.epoch)
end

-- A partition does not know the locks of jobs either, so it keeps the highest epoch with which each has written.
local function is_replaced(job, epoch) -- luacheck: ignore 411
  local field = job == '' and 'epoch' or '_job_epoch:' .. job
  local highest = tonumber(redis.call('HGET', KEYS[1], field) or 0)
  if job ~= '' and tonumber(epoch) > highest then
    redis.call('HSET', KEYS[1], field, epoch)
  end
  return tonumber(epoch) < highest
end
