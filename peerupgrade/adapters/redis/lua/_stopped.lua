-- Follows _prelude in the scripts that begin or end a membership. It keeps the notes about nodes that
-- have left but are expected back (R70), like `forget_stopped` in memory_store/state.py.
local EXPECTED_BACK_MS, STOPPED_MAX = 300000, 50 -- as in core/model/member.py

local function stopped_node(id)
  for _, node in ipairs(cjson.decode(own._stopped or '[]')) do
    if node.id == id then
      return node
    end
  end
end

-- Removes the note about a name and those that have expired, and adds `newer` if it is given.
local function forget_stopped(id, newer)
  local kept = {}
  for _, node in ipairs(cjson.decode(own._stopped or '[]')) do
    kept[#kept + 1] = node.id ~= id and now_ms < node.at_ms + EXPECTED_BACK_MS and node or nil
  end
  kept[#kept + 1] = newer
  if #kept > STOPPED_MAX then
    table.remove(kept, 1)
  end
  if #kept > 0 then
    put({_stopped = cjson.encode(kept)})
  elseif own._stopped then
    redis.call('HDEL', RECORD, '_stopped')
  end
end
