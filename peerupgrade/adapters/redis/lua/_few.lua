-- Comes before _prelude in scripts that every node runs often. To be quick, they read only these
-- fields of the cluster record, and the slot of the member.
FIELDS = {'generation', 'revision', 'epoch', 'identity', 'scheme', 'level'}
