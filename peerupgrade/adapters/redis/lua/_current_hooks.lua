-- Follows _ordered_hooks in read_all. It chooses the hooks for a snapshot, as `current_hooks` in
-- memory_store/hook_progress.py does, which also gives the reasons.
--
-- The store has no index of the hooks, so this goes through their keys: "PHASE VERSION NAME".

local function may_be_backlog_wait(key)
  return string.find(key, '^migration %S+ drain%-')
end

-- The same rule as `forbids_downgrade` in core/model/hooks.py, for a hook that cannot be a backlog wait.
local function forbids_downgrade(steps, key, phase)
  if not string.find(key, '_command #', 1, true) then
    return true
  end
  return phase == 'migration' and cjson.decode(redis.call('HGET', steps, key)).checkpoint ~= '"reversible"'
end

-- Returns keys and values from the hash `steps`, as HGETALL does.
local function current_hooks(steps)
  local keys, phases, versions, newest = redis.call('HKEYS', steps), {}, {}, {}
  for i, key in ipairs(keys) do
    local phase, version = string.match(key, '^(%S+) (%S+)')
    phases[i], versions[i] = phase, version
    if version > (newest[phase] or '') and version < record.data_key and not may_be_backlog_wait(key)
      and forbids_downgrade(steps, key, phase) then
      newest[phase] = version
    end
  end
  local found, ordered = {}, ordered_hooks()
  for i, key in ipairs(keys) do
    if versions[i] >= record.data_key or versions[i] == newest[phases[i]] or ordered[key]
      or (may_be_backlog_wait(key) and cjson.decode(redis.call('HGET', steps, key)).is_repeatable ~= '1') then
      found[#found + 1] = key
      found[#found + 1] = redis.call('HGET', steps, key)
    end
  end
  return found
end
