"""A model of the store and of the guarantees, for the simulator, tests and standalone nodes.

Nothing here runs in a production node. `store` answers each request in memory, as the Lua scripts
in `adapters/redis/lua` do inside Redis. `invariants` says what must never happen in a cluster.
"""
