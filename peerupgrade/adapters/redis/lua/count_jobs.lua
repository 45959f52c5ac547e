-- count_jobs: counts the open jobs of a backlog by payload and queue. Its cost does not depend on their number.
--
-- If the index is out of date, this repairs one page of it. A repair first removes the entries without a record,
-- and then adds the missing ones. So at its end, the index has every job that a scan would have found.
-- Refuses nothing. KEYS: as for track_jobs. ARGV: run id of the server, or 'anonymous'.
-- Returns whether the count is complete, the numbers of added entries, and for each group: payload, queue, the
-- number of its jobs, and the number of those that are due.
local process = ARGV[1]
local PAGE = 1000
local ABANDONED_MS = 10000 -- an older repair would vouch for records that it has not seen

local function remove_surplus(cursor)
  local page = redis.call('HSCAN', ENTRIES, cursor, 'COUNT', PAGE)
  for i = 1, #page[2], 2 do
    if redis.call('HEXISTS', DATA, page[2][i]) == 0 then
      unindex(page[2][i])
    end
  end
  return page[1]
end

-- A record says neither where its job waits nor when it is due, so the job counts as due, in any queue.
local function add_missing(cursor)
  local page = redis.call('HSCAN', DATA, cursor, 'COUNT', PAGE)
  for i = 1, #page[2], 2 do
    local key, raw = page[2][i], page[2][i + 1]
    if redis.call('HEXISTS', ENTRIES, key) == 0 then
      local payload = string.sub(raw, select(4, parse(raw)) or 1)
      local is_schedule = string.find(key, '^schedule of ')
      local is_job = is_schedule or string.find(key .. ':', '^' .. string.rep('%x', 32) .. ':')
      index(key, is_job and not string.find(payload, '%z') and payload or '', is_schedule and key or '', 0)
    end
  end
  return page[1]
end

-- Takes the next step of the repair, which all readers share. Returns true if that has ended it.
local function repair()
  local phase, cursor, its_process, at_ms = unpack(redis.call('HMGET', STATE, 'phase', 'cursor', 'process', 'at_ms'))
  if not phase or its_process ~= process or math.abs(now_ms - at_ms) > ABANDONED_MS then
    phase, cursor = 'surplus', '0'
    redis.call('HSET', STATE, 'mark', mark(), 'phase', phase)
  end
  if phase == 'surplus' then
    cursor = remove_surplus(cursor)
    phase = cursor == '0' and 'missing' or phase
  end
  if phase == 'missing' then
    cursor = add_missing(cursor)
    if cursor == '0' then
      redis.call('HDEL', STATE, 'phase')
      return true
    end
  end
  redis.call('HSET', STATE, 'phase', phase, 'cursor', cursor, 'process', process, 'at_ms', text(now_ms))
  return false
end

purge(PAGE)
local is_current = has_followed_all_writes() and redis.call('HEXISTS', STATE, 'phase') == 0
  and redis.call('HLEN', ENTRIES) == redis.call('HLEN', DATA)
local is_complete = (is_current or repair()) and redis.call('ZCOUNT', EXPIRY, 1, now_ms) == 0

local added, state = {}, redis.call('HGETALL', STATE)
for i = 1, #state, 2 do
  if string.sub(state[i], 1, #ADDED) == ADDED then
    added[#added + 1] = {string.sub(state[i], #ADDED + 1), tonumber(state[i + 1])}
  end
end
local answer, entry = {is_complete and 1 or 0, added}, redis.call('ZRANGEBYLEX', INDEX, '-', '+', 'LIMIT', 0, 1)[1]
while entry do
  local group, payload, queue = group_of(entry)
  local beyond = '(' .. group .. ':' -- a colon sorts after all digits
  local open = redis.call('ZLEXCOUNT', INDEX, '[' .. group, beyond)
  local due = redis.call('ZLEXCOUNT', INDEX, '[' .. group, '(' .. group .. padded(now_ms + 1))
  answer[#answer + 1] = {payload, queue, open, due}
  entry = redis.call('ZRANGEBYLEX', INDEX, beyond, '+', 'LIMIT', 0, 1)[1]
end
return answer
