-- Follows _prelude in the scripts that meet times from before the store's clock was set back. It pulls them back
-- to the present, like memory_store/set_back.py; core/model/store_clock.py says why.
-- A store that refuses writes must still answer, so each write may fail.
local STAMPS = {'joined_at_ms', 'changed_at_ms', 'health_since_ms', 'checked_in_at_ms'}

-- Finds a number of a stored member. Decoding thousands of members would block the server.
local function number_in(stored, name)
  local _, ends = string.find(stored, name .. '":', 1, true)
  return tonumber(ends and string.match(stored, '^ ?"(%d+)"', ends + 1)) or 0
end

-- Leaves a member no time in the future, and no more than one lease. Returns the member as it is stored then.
local function pull_back_member(id, stored)
  local times = {}
  for _, name in ipairs(STAMPS) do
    times[name] = number_in(stored, name) > now_ms and text(now_ms) or nil
  end
  local longest_ms = now_ms + number_in(stored, 'lease_ms')
  if number_in(stored, 'lease_until_ms') > longest_ms then
    times.lease_until_ms, times.missed_at_ms = text(longest_ms), '0'
  end
  if number_in(stored, 'missed_at_ms') > now_ms then
    times.missed_at_ms = '0' -- or the next lease would count as missed before it has ended
  end
  if not next(times) then
    return stored
  end
  local fields = cjson.decode(stored)
  for name, value in pairs(times) do
    fields[name] = value
  end
  stored = cjson.encode(fields)
  redis.pcall('HSET', MEMBERS, id, stored)
  return stored
end

-- Returns a member like `member`, after pulling its times back.
local function pulled_back_member(id)
  local found = redis.call('HGET', MEMBERS, id)
  if found then
    found = pull_back_member(id, found)
    return found, cjson.decode(found)
  end
end

local function put_note(name, value)
  own[name] = value
  redis.pcall('HSET', RECORD, name, value)
end

local function pull_back_stopped(since_ms)
  local nodes, is_verifying = cjson.decode(own._stopped or '[]'), own._unverified_identity == identity
  for _, node in ipairs(nodes) do
    if tonumber(node.at_ms) > now_ms then
      -- A node that has stopped before the store's restart must not seem to have stopped since.
      node.at_ms = text(is_verifying and tonumber(node.at_ms) >= since_ms and now_ms or now_ms - 1)
      put_note('_stopped', cjson.encode(nodes))
    end
  end
end

-- Crashes keep their distances, which show a crash loop.
local function pull_back_crashes()
  local crashes, by_ms = cjson.decode(own._crashes or '[]'), 0
  for _, crash in ipairs(crashes) do
    by_ms = math.max(by_ms, crash.at_ms - now_ms)
  end
  if by_ms > 0 then
    for _, crash in ipairs(crashes) do
      for _, name in ipairs({'joined_at_ms', 'seen_at_ms', 'at_ms'}) do
        crash[name] = text(crash[name] - by_ms)
      end
    end
    put_note('_crashes', cjson.encode(crashes))
  end
end

-- Pulls back the quarantine, the slots, and the notes about nodes that are gone.
local function pull_back_notes()
  local wait, since_ms = quarantine_wait(), tonumber(own._unverified_since_ms) or 0
  if tonumber(wait.until_ms) > now_ms + wait.length_ms then
    wait.until_ms = text(now_ms + wait.length_ms)
    put_note('_quarantine_wait', cjson.encode(wait))
  end
  pull_back_stopped(since_ms)
  if since_ms > now_ms then
    put_note('_unverified_since_ms', text(now_ms))
  end
  for name, stored in pairs(own) do
    local has_time = name == '_refused_release' or string.sub(name, 1, #SLOT) == SLOT
    if has_time and number_in(stored, '"at_ms') > now_ms then
      local note = cjson.decode(stored)
      note.at_ms = text(now_ms)
      put_note(name, cjson.encode(note))
    end
  end
  pull_back_crashes()
end
pcall(pull_back_notes) -- whoever reads a damaged note reports it
