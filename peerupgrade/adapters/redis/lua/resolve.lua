-- resolve: applies an operator's decision about documents that could not be converted: retry, skip
-- or delete. With the action drop, it deletes a page of the documents in formats that no member reads.
-- With the action restore, it brings back skipped documents in certain formats whose keys are free,
-- and with discard it deletes skipped documents. With accept, it notes which fields may be lost.
--
-- Refuses while the store is unverified (R16), while data is moved (R39), and a restore while a
-- downgrade awaits its decision (R8). KEYS: those of _prelude and _data.
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
if (record.repartition or '') ~= '' then
  return reply('conflict') -- documents are being moved between partitions (R39)
end

local function drop_page(formats)
  local PAGE = 2000 -- as in core/messages/requests.py
  local is_wanted, dropped = {}, 0
  for _, format in ipairs(formats) do
    is_wanted[format] = true
  end
  local page = redis.call('HSCAN', DATA, redis.call('HGET', ABOUT, 'drop_cursor') or '0', 'COUNT', PAGE)
  for i = 1, #page[2], 2 do
    if is_wanted[parse(page[2][i + 1])] and drop(page[2][i]) then
      dropped = dropped + 1
    end
  end
  if page[1] == '0' then
    redis.call('HDEL', ABOUT, 'drop_cursor')
  else
    redis.call('HSET', ABOUT, 'drop_cursor', page[1])
  end
  return dropped
end

if request.action == 'drop' then
  if request.formats ~= '[]' then
    return reply('resolved', text(drop_page(cjson.decode(request.formats)) + request.done))
  elseif request.done ~= '0' then
    add_history('records deleted', request.by, request.collection .. '/' .. request.done .. ' records', record.acting)
  end
  return reply('resolved', request.done)
end

if request.action == 'accept' then
  local fields = table.concat(cjson.decode(request.accepted).fields, ', ')
  if fields == '' then
    redis.call('HDEL', ABOUT, 'accepted')
  else
    if redis.call('SISMEMBER', COLLECTIONS, request.collection) == 1 then
      redis.call('HSET', ABOUT, 'accepted', request.accepted)
    end
    add_history('loss accepted', request.by, request.collection .. ': ' .. fields, record.acting)
  end
  return reply('resolved', '0')
end

-- Returns the total number of documents, as text. Documents that were put back need a conversion.
local function note_in_history(here)
  local number = here + request.done
  if number > 0 then
    local what = request.key ~= '' and request.key or text(number) .. ' records'
    local inputs = request.collection .. '/' .. what
    local kind, revision = 'parked: ' .. request.action, text(record.revision + 1)
    if request.is_final == '1' and (request.action == 'retry' or request.action == 'restore') then
      write({revision = revision, retried_revision = revision}, kind, request.by, inputs)
    else
      add_history(kind, request.by, inputs, record.acting)
    end
  end
  return text(number)
end

local among, keys = (request.action == 'restore' or request.action == 'discard') and SKIPPED or PARKED, {}
for _, key in ipairs(redis.call('HKEYS', among)) do
  if request.key == '' or request.key == key then
    keys[#keys + 1] = key
  end
end
if request.action == 'restore' then
  if (record.downgrade or '') ~= '' then
    return reply('conflict') -- the master has checked the formats, or is about to (R8)
  end
  local is_readable, restored, replaced, unreadable = {}, 0, 0, 0
  for _, format in ipairs(cjson.decode(request.formats)) do
    is_readable[format] = true
  end
  for _, key in ipairs(keys) do
    local raw, present = redis.call('HGET', SKIPPED, key), redis.call('HGET', DATA, key)
    local format, stamp, expires, payload_at = parse(raw)
    if is_expired(expires) then
      redis.call('HDEL', SKIPPED, key)
    elseif present and not is_expired((select(3, parse(present)))) then
      replaced = replaced + 1
    elseif not is_readable[format] then
      unreadable = unreadable + 1
    else
      store(key, format, stamp, expires, string.sub(raw, payload_at))
      redis.call('HDEL', SKIPPED, key)
      restored = restored + 1
    end
  end
  return reply('resolved', note_in_history(restored), text(replaced), text(unreadable))
end
local occupied = 0
for _, key in ipairs(keys) do
  local earlier = request.action == 'skip' and redis.call('HGET', SKIPPED, key)
  if request.action == 'retry' or request.action == 'discard' then
    redis.call('HDEL', among, key)
  elseif earlier and not is_expired((select(3, parse(earlier)))) then
    occupied = occupied + 1
  else
    local raw = drop(key)
    if request.action == 'skip' and raw then
      redis.call('HSET', SKIPPED, key, raw)
    end
  end
end
return reply('resolved', note_in_history(#keys - occupied), text(occupied))
