-- admit: checks the versions of a node, registers it and returns the record, in one transaction (R4).
--
-- Refuses a node of another cluster (generation), version scheme (R35) or protocol level (R36), a name
-- that belongs to another node, a late request, and a process that was excluded. A new node whose
-- versions do not fit is refused, too. An existing member is not: its versions are recorded (R31), and
-- it is put on standby, where it counts for the acting version but does not serve (R25).
local REFUSAL_MS = 600000 -- as in core/model/snapshot.py
local found, known = pulled_back_member(request.id)

local function standby_rule(reverted)
  if record.acting == '' then
    return 'forming'
  elseif request.installed_key < record.acting_key then
    return 'installed_below_acting'
  elseif request.installed_key < record.floor_key and not reverted then
    return 'installed_below_floor'
  elseif request.lowest_key > record.acting_key then
    return 'lowest_above_acting'
  elseif request.lowest_key > record.data_key then
    return 'lowest_above_data' -- it could not read the oldest data (R14)
  elseif request.installed_key < (record.downgraded_from_key or '') then
    return 'downgrade_unconfirmed' -- some members may still behave as the newer version (R13)
  elseif request.lacks_format == '1' then
    return 'format_missing' -- it would replace a release that can read the stored documents (R88)
  end
  return ''
end

-- True if a node that has attached asks to serve before the verification ends, and fits (R74).
local function joins_unverified()
  local is_current = own._unverified_identity == identity and request.verification == own._quarantine_until_ms
  return is_current and known and known.token == request.token and standby_rule() == '' and not other_scheme(record)
end

if not record or not (record.identity == identity or joins_unverified()) then
  return reply('unverified') -- the store may have lost writes (R16)
end
if request.generation ~= '' and request.generation ~= record.generation then
  return refused('other_generation')
end
local proven = known and known.token == request.token
for _, earlier in ipairs(cjson.decode(request.earlier_tokens)) do
  proven = proven or (known and known.token == earlier)
end
local is_member = known and proven
-- A new node is on standby until the store can judge its release.
local never_operated = is_member and known.membership == 'standby' and request.generation == ''
local last_refused = cjson.decode(own._refused_release or '{}')

-- Returns the collections for which the node has formats. An empty list would be encoded as an object.
local function declared_formats()
  local declared = {}
  for name, formats in pairs(cjson.decode(request.collections)) do
    declared[name] = formats[1] and formats
  end
  return declared
end

-- Refuses the node for its release, and leaves a note for `why`, since it becomes no member.
local function refuse_release(rule, removes)
  if removes then
    remove_member(request.id)
  end
  local repeats = last_refused.installed == request.installed and now_ms < last_refused.at_ms + REFUSAL_MS
  pcall(put, {_refused_release = cjson.encode({ -- a store that is full must still refuse the node
    id = request.id,
    installed = request.installed,
    rule = rule,
    times = text(repeats and last_refused.times + 1 or 1),
    at_ms = text(now_ms),
    collections = rule == 'format_missing' and declared_formats() or nil,
  })})
  return refused(rule)
end

-- Returns key and name of the version from which on the cluster's list gives way to the node's (R60).
local function reverted_version()
  local key, name = inactive_dispute(record)
  if not key or record.rollout ~= '' or (record.probation or '') ~= ''
    or tonumber(record.withdrawn_revision or '0') > tonumber(record.floor_revision) then
    return nil
  end
  for _, other in ipairs(members_listing(key)) do
    local gives_way = other.id == request.id or (other.observes == '1' and request.observes ~= '1')
    if not (gives_way or has_freed_name(other)) then
      return nil
    end
  end
  return key, name
end

local reverted, reverted_name
if other_scheme(record) then
  reverted, reverted_name = reverted_version()
  if not reverted then
    return refuse_release('other_scheme', never_operated) -- it orders versions differently (R35)
  end
end
if level_rule(request, record) ~= '' then
  return refuse_release(level_rule(request, record)) -- no common protocol level (R36)
end
if known and not proven and not has_freed_name(known) then
  return refused('name_taken', found)
end
if known and known.token == request.token and is_late(request, known) then
  return reply('conflict')
end
local excluded_start = tombstone(request.id)
if excluded_start ~= '' and cjson.decode(excluded_start).token == request.token then
  return refused('excluded', nil, excluded_start)
end

-- True if the store knows that the node's name has had an older release (R70).
local function has_had_older()
  local before = known or stopped_node(request.id)
  if not before or record.acting == '' then
    return false
  end
  local key = before.installed_key or before.installed.key
  return before.is_upgraded_in_place == '1' or before.is_upgraded_in_place == true
    or (record.acting_key <= key and key < request.installed_key)
end

local rule = standby_rule(reverted)
-- These rules stop applying by themselves, so even a new node waits on standby. As a member, the previous
-- release makes the master withdraw a raise (R59).
local waits = rule == 'forming' or rule == 'downgrade_unconfirmed'
  or (rule == 'installed_below_floor' and (record.probation or '') == '')
local is_refused = (rule ~= '' and not waits and not is_member) or (rule == 'installed_below_acting' and never_operated)
-- A late host that installs a newer release by itself waits on standby meanwhile (R84).
if is_refused and not (rule == 'installed_below_acting' and request.catches_up == '1') then
  return refuse_release(rule, never_operated)
end

if reverted then
  forget_versions(reverted)
  local revision = text(record.revision + 1)
  write({
    revision = revision,
    scheme = request.scheme,
    floor = record.acting,
    floor_key = record.acting_key,
    floor_revision = revision,
    prepared = record.acting,
    prepared_key = record.acting_key,
    announced_steps = record.floor_key > record.acting_key and '[]' or nil,
    bake = '',
  }, 'change forgotten', request.id, reverted_name)
end
if rule == '' and (last_refused.installed == request.installed or last_refused.id == request.id) then
  redis.call('HDEL', RECORD, '_refused_release')
end
keep_scheme()
local again = known and known.token == request.token
local incarnation = again and known.incarnation
if not again then
  local newest = math.max(tonumber(own._incarnations or '0'), tonumber(request.incarnation))
  incarnation = text(next_number(newest))
  put({_incarnations = incarnation})
end
local membership = rule == '' and 'serving' or 'standby'
local keeps = again and membership == 'serving' and known.membership == 'serving'
local acknowledged_revision = record.revision
if again and known.operating ~= '' then
  acknowledged_revision = known.acknowledged_revision -- the process has kept operating, so this still holds (R37)
end
local has_woken = request.ephemeral == '1' and request.incarnation ~= '0'
if again then
  has_woken = known.has_woken == '1'
end
if has_woken then -- it was only frozen or cut off
  put_crashes(crashes_where(function(crash) return crash.id ~= request.id end))
elseif known and not again then
  note_crash(known)
end
-- A raise may be faster than the next report, so a new release must not inherit the old one's health.
local health = keeps and request.health == '' and known.health or request.health
local admitted = {
  incarnation = incarnation,
  membership = membership,
  acknowledged_revision = acknowledged_revision,
  operating = keeps and known.operating or '',
  operating_key = keeps and known.operating_key or '',
  operating_revision = keeps and known.operating_revision or '0',
  delays_ms = '[0,0]',
  failure = keeps and known.failure or '',
  turn_progress = is_member and known.turn_progress or '',
  health = health,
  preparation = keeps and known.preparation or '',
  lease_until_ms = lease_until(request.lease_ms),
  checked_in_at_ms = '0',
  has_woken = has_woken and '1' or '',
  is_upgraded_in_place = has_had_older() and '1' or request.is_upgraded_in_place,
  verification = record.identity == identity and '0' or request.verification,
  joined_at_ms = again and known.joined_at_ms or text(now_ms),
  changed_at_ms = text(now_ms),
  health_since_ms = keeps and health_since(known, health) or text(now_ms),
}
-- The rest is stored as the node has announced it, so a new field of `Profile` needs no line here.
local ONLY_CHECKED = {earlier_tokens = true, generation = true, lacks_format = true, scheme = true}
for name, value in pairs(request) do
  if not (admitted[name] or ONLY_CHECKED[name]) then
    admitted[name] = value
  end
end
replace_member(known, admitted)
forget_stopped(request.id)
redis.call('HDEL', EXCLUDED, request.id) -- a later incarnation has taken the name
return reply('admitted', incarnation, membership, rule, acknowledged_revision)
