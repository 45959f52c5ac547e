-- First lines of every script of the store: the store's clock, in milliseconds.
local function text(number)
  return string.format('%.0f', number)
end

local time = redis.call('TIME')
local now_ms = time[1] * 1000 + math.floor(time[2] / 1000)
local FIELDS -- the fields of the cluster record that a script reads; nil means all

