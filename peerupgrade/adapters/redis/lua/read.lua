-- read: returns only the cluster record. Refuses nothing.
return reply('view')
