-- fence: updates a partition's copy of the cluster record and its list of writers, by which it checks writes (R38).
--
-- Refuses a caller that does not know this server process: the partition may have lost what the
-- caller has read. KEYS: those of _prelude, with the incarnations of the writers instead of the
-- members. An incarnation is stored with the time of its reading, so a late message changes nothing.
if request.identity ~= identity then
  return reply('unverified')
end
local new = request.record

-- Returns when the cluster was created or its store was last verified, by the store's clock. A record of
-- a later era wins even with a lower revision, because the store may have lost the higher ones.
local function era(of)
  return math.max(tonumber(of.verification), tonumber(of.created_at_ms))
end

local function is_newer(one, other)
  for _, pair in ipairs({{era(one), era(other)}, {one.revision, other.revision},
    {one.epoch, other.epoch}}) do
    local left, right = tonumber(pair[1]), tonumber(pair[2])
    if left ~= right then
      return left > right
    end
  end
  return false
end

if not record or record.identity ~= identity then
  redis.call('DEL', RECORD, MEMBERS)
  record = nil
end
-- True if what is known about a writer was read earlier; both have an era and a revision.
local function is_earlier(one, era_, revision)
  local known = tonumber(one.era)
  return known < era_ or (known == era_ and tonumber(one.members_revision) < revision)
end

-- True if a member was excluded since the writer was read.
local function is_before_exclusion(writer)
  return is_earlier(writer, unpack(cjson.decode(record.exclusion or '[0,0]')))
end

if not record or is_newer(new, record) then
  new.identity = identity
  record = new
  local writers = redis.call('HGETALL', MEMBERS)
  for i = 1, #writers, 2 do
    if is_before_exclusion(cjson.decode(writers[i + 1])) then
      redis.call('HDEL', MEMBERS, writers[i])
    end
  end
end
put(record) -- even if nothing has changed: the replicas confirm a write
if request.writer == '' then
  return reply('done')
end
local writer = {incarnation = request.incarnation, era = text(era(request.record)),
  members_revision = request.members_revision}
if is_before_exclusion(writer) then
  return reply('conflict') -- it may be the one that was excluded
end
local known = redis.call('HGET', MEMBERS, request.writer)
if not known or is_earlier(cjson.decode(known), tonumber(writer.era),
  tonumber(writer.members_revision)) then
  redis.call('HSET', MEMBERS, request.writer, cjson.encode(writer))
end
return reply('done')
