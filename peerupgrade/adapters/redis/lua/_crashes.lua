-- Follows _prelude in the scripts that end a membership. It keeps the latest crashes of one release, from
-- which the master tells a crash loop (R58).
local CRASHES_MAX = 8

local function crashes_where(is_kept)
  local kept = {}
  for _, crash in ipairs(cjson.decode(own._crashes or '[]')) do
    kept[#kept + 1] = is_kept(crash) and crash or nil
  end
  return kept
end

local function put_crashes(crashes)
  put({_crashes = #crashes > 0 and cjson.encode(crashes) or '[]'}) -- cjson writes an empty list as {}
end

-- Remembers that a member has ended suddenly, like `crash_of` in core/model/member.py.
local function note_crash(fields)
  if (fields.bake_ms or '0') == '0' or fields.has_woken == '1' or fields.membership ~= 'serving'
    or fields.observes == '1' or cjson.decode(fields.process or '{}').may_vanish then
    return
  end
  local kept = crashes_where(function(crash) return crash.installed.key == fields.installed_key end)
  if #kept >= CRASHES_MAX then
    table.remove(kept, 2) -- the first one shows that later members were started after a crash
  end
  kept[#kept + 1] = {
    id = fields.id,
    installed = {key = fields.installed_key, text = fields.installed},
    joined_at_ms = fields.joined_at_ms,
    seen_at_ms = text(math.max(fields.checked_in_at_ms or 0, fields.changed_at_ms)),
    at_ms = text(fields.lease_ms == '0' and now_ms or math.min(now_ms, fields.lease_until_ms)),
  }
  put_crashes(kept)
end
