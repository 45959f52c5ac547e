-- Follows _clock in the scripts about the cluster. It reads the request and the cluster record, and
-- has the functions that write and broadcast changes.
--
-- KEYS: record, members, excluded, history, lock.
-- ARGV: channel of the record, channel of the members, request as JSON, mark of the record that the
-- caller knows, and that of _receipts.
-- All fields are text; a missing version, hold and the like is ''. Versions are compared by
-- their keys, strings of digits that sort like the versions. Names with '_' in the record's hash
-- belong to the store and are not part of the record.
local RECORD, MEMBERS, EXCLUDED, HISTORY, LOCK = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local RECORD_CHANNEL, MEMBERS_CHANNEL, request = ARGV[1], ARGV[2], cjson.decode(ARGV[3])
local KNOWN = ARGV[4]
local UNDERSCORE = string.byte('_')
local NUMBER_GAP = 1000
local EPOCHS_BEGIN_MS = 1700000000000 -- before the first cluster was created
local HISTORY_MAX = 10000 -- entries
local ROUTINE_MAX = 500
local SERVED_MAX = 16 -- as in core/model/member.py

local function read_record()
  if not FIELDS then
    return redis.call('HGETALL', RECORD)
  end
  FIELDS[#FIELDS + 1] = '_slot:' .. request.id
  local found = {}
  for i, value in ipairs(redis.call('HMGET', RECORD, unpack(FIELDS))) do
    if value then
      found[#found + 1] = FIELDS[i]
      found[#found + 1] = value
    end
  end
  return found
end

local record, own = {}, {} -- record is nil if there is none
local hash, first_byte = read_record(), string.byte
for i = 1, #hash, 2 do
  local fields = first_byte(hash[i]) == UNDERSCORE and own or record
  fields[hash[i]] = hash[i + 1]
end
if not record.generation then
  record = nil
elseif not record.scheme then
  return {'first_format'} -- see first_format.lua
end

-- Returns a text that identifies this revision of the record, like `mark_of` in wire/record_changes.py.
local function mark()
  return table.concat(
    {record.generation, record.revision, record.epoch, record.identity, record.scheme}, ' ')
end

-- True if the caller has the current record, and the store is verified.
local function is_known()
  return record and record.identity == identity and KNOWN == mark()
end

local identity_with_receipt = receipt and identity .. ' ' .. receipt or identity

-- Builds a reply. It contains the current record, or '' if the caller already has that record.
local function reply(status, ...)
  return {status, identity_with_receipt, replicas, is_known() and '' or redis.call('HGETALL', RECORD), ...}
end

local function refused(rule, other, tombstone)
  return reply('refused', rule, other or '', tombstone or '')
end

local function publish_json(channel, json)
  broadcast(channel, receipt and '{"receipt":"' .. receipt .. '",' .. string.sub(json, 2) or json)
end

local function publish(channel, message)
  message = cjson.encode(message)
  publish_json(channel, message)
  return message
end

local function set_fields(key, changes)
  local flat = {}
  for name, value in pairs(changes) do
    flat[#flat + 1] = name
    flat[#flat + 1] = value
  end
  redis.call('HSET', key, unpack(flat))
end

local function put(changes)
  set_fields(RECORD, changes)
end

-- Returns a number above all that the store may have assigned and then lost (R30). The clock gives
-- one for each millisecond of the cluster's life. If it was set back, a fixed gap is added instead.
local function skip_forgotten_numbers(known)
  local age_ms = now_ms - record.created_at_ms
  return text(age_ms > tonumber(known) and age_ms or known + NUMBER_GAP)
end

-- Returns the epoch that `advance` finds after `known`. A master with jobs lifts the epochs to the time of the
-- cluster's creation. From then on, each one is at least the store's time (R75).
local function epoch_after(known, advance)
  local lifted = record.created_at_ms - EPOCHS_BEGIN_MS
  local is_lifted = lifted > 0 and tonumber(known) >= lifted
  return math.max(advance(known), is_lifted and now_ms - EPOCHS_BEGIN_MS or 0)
end

-- Returns the next epoch or incarnation. An anonymous store may have lost later ones without knowing it.
local function next_number(known)
  return math.max(known + 1, is_anonymous and now_ms - record.created_at_ms or 0)
end

-- A script sets this if its entry in the history is routine, as when a container comes or goes. Such entries
-- displace only each other, so that they never push out raises and the commands of operators.
local is_routine = false

local function is_routine_entry(entry)
  return entry[2][#entry[2] - 1] == 'routine'
end

-- Removes the oldest routine entry, unless that is `newest`. The search goes on where the last one has ended.
local function drop_routine_entry(newest)
  local from = own._routine_from or '-'
  repeat
    local entries = redis.call('XRANGE', HISTORY, from, '+', 'COUNT', 16)
    for _, entry in ipairs(entries) do
      from = entry[1]
      if from == newest then -- the others were trimmed away without being counted
        return put({_routine_from = from, _routine_entries = '1'})
      elseif is_routine_entry(entry) then
        redis.call('XDEL', HISTORY, from)
        return put({_routine_from = from})
      end
    end
  until #entries <= 1
end

-- Frees at least a tenth of a full history, all from its older half. The steps of rollouts go first, so that
-- operators' commands and changes of versions outlast them. Routine entries stay, because they are counted.
local function thin_out_history()
  local steps = {
    ['turn given'] = true, ['turn ended'] = true, preparing = true,
    ['slot taken'] = true, ['slot returned'] = true, master = true,
  }
  local others, wanted = {}, HISTORY_MAX / 10
  for _, entry in ipairs(redis.call('XRANGE', HISTORY, '-', '+', 'COUNT', HISTORY_MAX / 2)) do
    if not is_routine_entry(entry) then
      if steps[entry[2][4]] then
        wanted = wanted - redis.call('XDEL', HISTORY, entry[1])
      else
        others[#others + 1] = entry[1]
      end
    end
  end
  for at = 1, math.min(wanted, #others) do
    redis.call('XDEL', HISTORY, others[at])
  end
end

-- Adds an entry to the history. `before` is the previous acting version.
local function add_history(kind, by, inputs, before)
  local id = redis.call('XADD', HISTORY, '*',
    'at_ms', text(now_ms), 'kind', kind, 'by', by, 'epoch', record.epoch,
    'revision', record.revision, 'before', before, 'after', record.acting, 'inputs', inputs,
    unpack(is_routine and {'routine', '1'} or {}))
  if is_routine and redis.call('HINCRBY', RECORD, '_routine_entries', 1) > ROUTINE_MAX then
    drop_routine_entry(id)
  end
  if redis.call('XLEN', HISTORY) >= HISTORY_MAX then
    thin_out_history()
  end
end

-- Writes the record, adds it to the history and broadcasts it.
-- If `rollout` is given, it says how the rollout has changed, and only the changes are broadcast.
-- Returns the message.
local function write(changes, kind, by, inputs, rollout)
  local before, message = record and record.acting or '', {kind = 'record'}
  if rollout then
    message = {kind = 'record_change', before = redis.sha1hex(mark()), fields = {}}
  end
  record = record or {}
  for name, value in pairs(changes) do
    if rollout and record[name] ~= value then
      message.fields[name] = value
    end
    record[name] = value
  end
  add_history(kind, by, inputs, before) -- first, so that a server without streams gets no record
  put(rollout and message.fields or changes) -- a commit always changes the revision
  if rollout then
    message.after = redis.sha1hex(mark())
    if rollout ~= '' then
      message.fields.rollout, message.rollout = nil, rollout
    end
  else
    message.record = record
  end
  return publish(RECORD_CHANNEL, message)
end

-- Returns a member as stored text, and its fields; nil if there is none.
local function member(id)
  local found = redis.call('HGET', MEMBERS, id)
  if found then
    return found, cjson.decode(found)
  end
end

-- True if the request was overtaken by a newer one from the same process.
local function is_late(asked, known)
  return tonumber(asked.number) <= tonumber(known.number)
end

local function tombstone(id)
  return redis.call('HGET', EXCLUDED, id) or ''
end

-- Tells the master about a changed member. `stored` is the member as JSON, or '""' if it was removed.
-- `stopped` is the note about a removed member that is expected back.
local function member_changed(id, stored, stopped)
  local note = stopped and ',"stopped":' .. cjson.encode(cjson.encode(stopped)) or ''
  local revision = redis.call('HINCRBY', RECORD, '_members_revision', 1)
  publish_json(MEMBERS_CHANNEL, '{"kind":"member","id":' .. cjson.encode(id)
    .. ',"members_revision":"' .. text(revision) .. '","member":' .. stored .. note .. '}')
end

local function remove_member(id, stopped)
  redis.call('HDEL', MEMBERS, id)
  member_changed(id, '""', stopped)
end

-- True unless the member has confirmed that it operates at the acting version.
local function is_down(fields)
  return fields.membership ~= 'serving'
    or tonumber(fields.operating_revision) < tonumber(record.raised_revision)
end

-- A slot is the permission to take a member down (R29). Each is a separate field of the record's hash.
local SLOT = '_slot:'

local function slot_ids()
  local ids = {}
  for name in pairs(own) do
    if string.sub(name, 1, #SLOT) == SLOT then
      ids[#ids + 1] = string.sub(name, #SLOT + 1)
    end
  end
  return ids
end

local function slot_of(id)
  local found = own[SLOT .. id]
  return found and cjson.decode(found)
end

-- Returns the members whose slots a request names.
local function asked_ids()
  local ids = cjson.decode(request.others) -- too many for unpack
  table.insert(ids, 1, request.id)
  return ids
end

local function put_slot(slot)
  put({[SLOT .. slot.id] = cjson.encode(slot)})
end

local function health_state(health)
  return health and health ~= '' and cjson.decode(health).state or ''
end

-- True if the program of a member is healthy or not monitored.
local function is_healthy(fields)
  local state = health_state(fields.health)
  return state == '' or state == 'healthy'
end

-- Returns the number of unexpected exits of a member's installed release since its agent was started.
local function restarts_of(fields)
  local health = fields and fields.health
  return health and health ~= '' and tonumber(cjson.decode(health).restarts or 0)
end

-- Writes a member. If it has a slot, notes there that it was down, so that the slot can be returned (R29).
-- Restarts count, too, because a program may be healthy again before anything else was reported.
local function put_member(fields)
  local slot, stored = slot_of(fields.id), cjson.encode(fields)
  local known = slot and select(2, member(fields.id))
  redis.call('HSET', MEMBERS, fields.id, stored)
  member_changed(fields.id, stored)
  if not slot then
    return
  end
  local has_stopped = not is_healthy(fields)
    and tonumber(fields.health_since_ms or '0') >= tonumber(slot.at_ms)
  local before, now = restarts_of(known), restarts_of(fields)
  local has_restarted = before and now and now > before
  if fields.membership == 'away' or has_stopped or has_restarted then
    slot.was_away = '1'
    put_slot(slot)
  end
end

-- Remembers a release that serves in an unverified store, so that it can return (R74).
local function note_served(fields)
  local kept = {}
  for _, release in ipairs(cjson.decode(own._served or '[]')) do
    if release.verification == fields.verification then
      if release.installed.key == fields.installed_key and release.lowest.key == fields.lowest_key then
        return
      end
      kept[#kept + 1] = release
    end
  end
  if #kept < SERVED_MAX then
    kept[#kept + 1] = {
      installed = {key = fields.installed_key, text = fields.installed},
      lowest = {key = fields.lowest_key, text = fields.lowest},
      verification = fields.verification,
    }
    put({_served = cjson.encode(kept)})
  end
end

-- Writes a member, and notifies the process that was registered in its place on a separate channel.
local function replace_member(known, fields)
  put_member(fields)
  if known and known.token ~= fields.token then
    publish(RECORD_CHANNEL .. fields.id,
      {kind = 'replaced', id = fields.id, incarnation = known.incarnation})
  end
  if fields.verification ~= '0' and fields.membership == 'serving' then
    note_served(fields)
  end
end

local function drop_slot(id)
  redis.call('HDEL', RECORD, SLOT .. id)
end

-- Removes all members and slots.
local function remove_all_members()
  redis.call('DEL', MEMBERS)
  for _, id in ipairs(slot_ids()) do
    drop_slot(id)
  end
end

-- Returns when a lease that is renewed now ends; '0' without a lease.
local function lease_until(lease_ms)
  return lease_ms == '0' and '0' or text(now_ms + lease_ms)
end

-- True if the lease of a member has ended, so that another node may take its name (R51). During its
-- upgrade, the rollout and the slot still need the member.
local function has_freed_name(known)
  return known.lease_ms ~= '0' and now_ms >= tonumber(known.lease_until_ms)
    and not slot_of(known.id)
end

-- Returns since when a member's health has had its state; the message does not matter.
local function health_since(known, health)
  local same = health_state(known.health) == health_state(health)
  return same and (known.health_since_ms or '0') or text(now_ms)
end

-- Returns the name of a scheme, the number of versions that were dropped from its list, and the rest.
local function scheme_parts(scheme)
  local name, listed = string.match(scheme, '^([^\n]*\n?)(.*)$')
  local dropped, rest = string.match(listed, '^(%d+)%-dropped\n(.*)$')
  return name, tonumber(dropped or '0'), rest or listed
end

local function without_lines(listed, count)
  local at = 1
  for _ = 1, count do
    at = (string.find(listed, '\n', at, true) or #listed) + 1
  end
  return string.sub(listed, at)
end

local function continues(scheme, other)
  local length = math.min(#scheme, #other)
  return string.sub(scheme, 1, length) == string.sub(other, 1, length)
end

-- True if the caller orders versions differently (R35). A version list that continues the other one fits.
local function other_scheme(cluster)
  if continues(request.scheme, cluster.scheme) then
    return false
  end
  local name, dropped, listed = scheme_parts(request.scheme)
  local known_name, known_dropped, known = scheme_parts(cluster.scheme)
  local first = math.max(dropped, known_dropped)
  listed = without_lines(listed, first - dropped)
  known = without_lines(known, first - known_dropped)
  return name ~= known_name or listed == '' or known == '' or not continues(listed, known)
end

-- Returns the scheme with the newest version; of two with the same one, the shorter text.
local function latest_scheme(scheme, other)
  local function last(listing)
    local _, dropped, listed = scheme_parts(listing)
    return dropped + select(2, string.gsub(listed, '\n', ''))
  end
  local ahead = last(other) - last(scheme)
  return (ahead > 0 or (ahead == 0 and #other < #scheme)) and other or scheme
end

-- Returns the rule that keeps a release out because of its protocol levels, or '' if none does (R36).
local function level_rule(node, cluster)
  local level = tonumber(cluster.level)
  if tonumber(node.highest_level) < level then
    return 'level_too_low'
  end
  return tonumber(node.lowest_level) > math.max(1, level - 1) and 'level_too_high' or ''
end

-- Stores the caller's version list in the record if it is newer than the cluster's.
local function keep_scheme()
  local latest = latest_scheme(record.scheme, request.scheme)
  if latest ~= record.scheme then
    record.scheme = latest
    put({scheme = latest})
  end
end

-- True if the caller was replaced as master (R1). Its epoch is a fencing token, which each write must show.
local function is_fenced()
  return not record or request.epoch ~= record.epoch or request.token ~= own._master_token
end

-- Returns when the latest quarantine ends, like `QuarantineWait` in core/model/store_clock.py.
local function quarantine_wait()
  local id, wait = own._quarantine_until_ms or '0', cjson.decode(own._quarantine_wait or '{}')
  if wait.id == id then
    return wait
  end
  -- It was stored without its length.
  return {id = id, until_ms = id, length_ms = text(math.max(0, id - (own._unverified_since_ms or 0)))}
end

local function put_quarantine(id, until_ms)
  own._quarantine_until_ms = text(id)
  own._quarantine_wait = cjson.encode({id = text(id), until_ms = text(until_ms), length_ms = text(until_ms - now_ms)})
  put({_quarantine_until_ms = own._quarantine_until_ms, _quarantine_wait = own._quarantine_wait})
end

-- True while a store that may have lost writes still waits for members to check in and leases to end (R16).
local function quarantined()
  return own._unverified_identity ~= identity or now_ms < tonumber(quarantine_wait().until_ms)
end
