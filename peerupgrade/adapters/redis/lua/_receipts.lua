-- Follows _clock and _server. An anonymous store takes a new identity if the caller shows the receipt of a
-- write that was lost (R62); core/model/receipts.py explains that. Then it issues the next receipt.
--
-- The last ARGV is a JSON list: whether the request may write, a digest of the address by which the caller
-- reaches the store, and its receipts. The hash LEDGER has the time of each write, by its number in a ring.
if is_anonymous then
  local RECEIPTS_MAX, NEEDED_MS = 5000, 60000
  local writes, address, shown = unpack(cjson.decode(ARGV[#ARGV]))
  local ledger = redis.call('HMGET', LEDGER, 'renamed_ms', 'number', 'address')
  local renamed_ms, number = tonumber(ledger[1] or '0'), tonumber(ledger[2] or '0')

  local function time_of(write)
    return tonumber(redis.call('HGET', LEDGER, text(write % RECEIPTS_MAX)) or '0')
  end

  local function has_lost(its_renamed_ms, write, at_ms)
    if its_renamed_ms ~= renamed_ms then
      return its_renamed_ms > renamed_ms -- an earlier loss is being dealt with
    end
    return write > number or (write > number - RECEIPTS_MAX and at_ms ~= time_of(write))
  end

  -- Nobody has receipts for a backup that was restored elsewhere. It has a new address, and no master.
  local function may_be_copy()
    return #shown == 0 and (ledger[3] or address) ~= address
      and (redis.call('HGET', KEYS[1], 'acting') or '') ~= ''
      and redis.call('EXISTS', (string.gsub(LEDGER, 'receipts$', 'lock'))) == 0
  end

  local function rename(after_ms)
    renamed_ms = math.max(now_ms, after_ms + 1)
    identity = ANONYMOUS .. text(renamed_ms)
    redis.call('HSET', LEDGER, 'renamed_ms', text(renamed_ms), 'address', address)
  end

  if may_be_copy() then
    rename(renamed_ms)
  end
  for _, one in ipairs(shown) do
    if has_lost(unpack(one)) then
      rename(one[1])
    end
  end
  if writes then
    number = number + 1
    redis.call('HSET', LEDGER, 'number', text(number), text(number % RECEIPTS_MAX), text(now_ms),
      'address', address, unpack(run_id and {} or {'needed_until_ms', text(now_ms + NEEDED_MS)}))
  end
  receipt = string.format('[%.0f,%.0f,%.0f]', renamed_ms, number, writes and now_ms or time_of(number))
end
