-- take_slot: grants slots, the permissions to take members down (R29): all that are asked for, or none.
--
-- Refuses if another owner has a slot, and if more members would be down than the budget allows. For
-- a master, also refuses a replaced master (R1) and a decision from another record (R2).
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
if request.token ~= '' and is_fenced() then
  return reply('fenced') -- the caller is no longer the master (R1)
end
if request.token ~= '' and request.revision ~= record.revision then
  return reply('conflict') -- the decision was made from an outdated state (R2)
end
local ids = asked_ids()
local missing = {}
for _, id in ipairs(ids) do
  local held = slot_of(id)
  if held and held.by ~= request.by then
    return refused('slot_taken', (member(id)))
  elseif not held and not member(id) then
    return reply('not_member', '')
  elseif not held then
    missing[#missing + 1] = id
  end
end
if #missing > 0 then
  local down = {} -- the members that are down, or may be taken down at any moment
  for _, text_of in ipairs(redis.call('HVALS', MEMBERS)) do
    -- Decoding thousands of members would block the server; most are plainly up.
    local _, at = string.find(text_of, '"operating_revision":"', 1, true)
    local revision = at and tonumber(string.match(text_of, '^%d+', at + 1) or '')
    local is_up = revision and revision >= tonumber(record.raised_revision)
      and string.find(text_of, '"membership":"serving"', 1, true)
    if not is_up then
      local other = cjson.decode(text_of)
      down[other.id] = is_down(other) or nil
    end
  end
  for _, some in ipairs({slot_ids(), missing}) do
    for _, id in ipairs(some) do
      down[id] = true
    end
  end
  local count = 0
  for _ in pairs(down) do
    count = count + 1
  end
  if count > tonumber(request.budget) then
    return refused('budget_spent', (member(missing[1])))
  end
end
-- A rollout relies on the reported progress instead; an operator's tool starts over.
for _, id in ipairs(request.token ~= '' and missing or ids) do
  local _, known = member(id)
  if known then
    put_slot({
      id = id,
      by = request.by,
      at_ms = text(now_ms),
      incarnation = known.incarnation,
      was_away = known.membership == 'away' and '1' or '0',
    })
  end
end
if #missing > 0 then
  add_history('slot taken', request.by, table.concat(missing, ', '), record.acting)
end
return reply('done')
