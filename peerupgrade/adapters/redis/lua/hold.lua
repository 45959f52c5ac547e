-- hold: sets or ends a hold of the acting version, or a pause of the conversion.
--
-- Refuses to end a hold or pause that is not set, unless the hold of an abort has ended by itself. The caller
-- checks that the change is durable before it is acknowledged (R23).
if not record or record.identity ~= identity then
  return reply('unverified') -- the store may have lost writes (R16)
end
local KINDS = {hold = {'held', 'released'}, pause = {'paused', 'resumed'}}
local releases = request.until_ms == nil
local has_lapsed = request.kind == 'hold' and record.hold_lapsed == '1'
if releases and (record[request.kind] or '') == '' and not has_lapsed then
  return refused('no_' .. request.kind)
end
local hold = releases and '' or cjson.encode(
  {by = request.by, reason = request.reason, at_ms = text(now_ms), until_ms = request.until_ms, stated_cause = 'order'})
write({revision = text(record.revision + 1), [request.kind] = hold, hold_lapsed = has_lapsed and '' or nil},
  KINDS[request.kind][releases and 2 or 1], request.by, request.reason)
return reply('done')
