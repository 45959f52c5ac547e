-- lacking: tries the commands that some compatible servers lack, or do not allow in scripts, without changing
-- anything. Returns each command that has failed, with its error.
--
-- KEYS: a key that does not exist.
local failed = {}
for _, command in ipairs({
  {'TIME'},
  {'PUBLISH', KEYS[1], ''},
  {'HRANDFIELD', KEYS[1]},
  {'XADD', KEYS[1], 'NOMKSTREAM', '*', 'probe', '1'},
  {'XRANGE', KEYS[1], '-', '+'},
}) do
  local has_run, problem = pcall(redis.call, unpack(command))
  if not has_run then
    failed[#failed + 1] = {command[1], type(problem) == 'table' and problem.err or tostring(problem)}
  end
end
return failed
