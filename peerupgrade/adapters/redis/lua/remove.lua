-- remove: removes documents from the previous partitions, because they have been copied (R39).
--
-- Refuses nothing: no other layout uses these keys. KEYS: as for write. ARGV: keys of the documents.
for _, key in ipairs(ARGV) do
  drop(key)
end
return {'removed', redis.call('HLEN', DATA)}
