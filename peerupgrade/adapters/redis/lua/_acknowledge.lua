-- First lines of `commit`. A member runs that script, too, to acknowledge a floor. If it is the last one, the
-- script goes on with the commit that the master has sent ahead, and checks it like any other (R73).
--
-- A member's ARGV: epoch and revision of the floor, its name, its incarnation.
-- The hash AHEAD has that 'floor', the 'arguments' of the commit, and a field for each acknowledgement.
local AHEAD, ARGV = KEYS[7], ARGV
if #ARGV == 3 then
  local floor, id, incarnation = unpack(ARGV)
  local stored = redis.call('HGET', AHEAD, 'floor') == floor and redis.call('HGET', KEYS[2], id)
  if not stored or string.match(stored, '"incarnation": ?"(%d+)"') ~= incarnation then
    return 0 -- a late message from an earlier start or about an earlier floor proves nothing (R19)
  end
  -- A restart voids the commit anyway, so the server need not wait for its disk. Some servers lack this function.
  local is_unlogged = pcall(function() redis.set_repl(redis.REPL_NONE) end)
  redis.call('HSET', AHEAD, 'member ' .. id, '')
  if is_unlogged then
    redis.set_repl(redis.REPL_ALL)
  end
  if redis.call('HLEN', AHEAD) - 2 < redis.call('HLEN', KEYS[2]) then
    return 0
  end
  ARGV = cjson.decode(redis.call('HGET', AHEAD, 'arguments'))
  redis.call('DEL', AHEAD)
end
