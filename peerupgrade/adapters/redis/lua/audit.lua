-- audit: scans a page of a collection for documents in other formats than the target.
--
-- The next request continues there, provided that it concerns the same raise and server process.
-- Refuses a replaced master (R1) and an unverified store (R16). KEYS: those of _prelude and
-- _data.
local SIZE_MAX = 10000000 -- bytes that one request reads, because the server serves nobody else meanwhile
if is_fenced() then
  return reply('fenced') -- the caller is no longer the master (R1)
end
if record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
purge()
local about = record.raised_revision .. ' ' .. identity .. ' '
local at = redis.call('HGET', ABOUT, 'audit') or ''
local cursor = string.sub(at, 1, #about) == about and string.sub(at, #about + 1) or '0'
if cursor == 'ended' then
  return reply('audited', '1', '0')
end
local found, sum, read, size = {}, 0, 0, 0
repeat
  local page = redis.call('HSCAN', DATA, cursor, 'COUNT', 20)
  cursor = page[1]
  for i = 1, #page[2], 2 do
    local raw = page[2][i + 1]
    local format, _, expires = parse(raw)
    if format ~= request.target and not is_expired(expires) then
      found[format] = (found[format] or 0) + 1
      sum = sum + 1
    end
    read, size = read + 1, size + #raw
  end
until cursor == '0' or read >= tonumber(request.count) or size > SIZE_MAX
for format, number in pairs(found) do
  if redis.call('HEXISTS', ABOUT, 'count ' .. format) == 0 then
    count(format, number)
  end
end
if tonumber(record.settled_revision) < tonumber(record.raised_revision) or record.acting == '' then
  return reply('audited', '', text(sum)) -- older documents could still appear behind the scan (R13)
end
cursor = sum > 0 and '0' or cursor == '0' and 'ended' or cursor
if redis.call('EXISTS', ABOUT) == 1 then
  redis.call('HSET', ABOUT, 'audit', about .. cursor)
end
return reply('audited', cursor == 'ended' and '1' or '', text(sum))
