"""Serialises the cluster's state and messages for the store, the disk and the network.

`fields` is for the store and the disk. `packets`, `frames`, `keyring` and `packet_guards` are for
gossip; import them by name.
"""

from peerupgrade.adapters.wire.fields import (
    RecordChange,
    broadcast_from_text,
    hook_from_fields,
    member_from_fields,
    member_to_fields,
    persisted_from_bytes,
    persisted_to_bytes,
    record_from_fields,
    record_to_fields,
    request_to_fields,
    slot_from_fields,
    tombstone_from_fields,
)

__all__ = [
    "RecordChange",
    "broadcast_from_text",
    "hook_from_fields",
    "member_from_fields",
    "member_to_fields",
    "persisted_from_bytes",
    "persisted_to_bytes",
    "record_from_fields",
    "record_to_fields",
    "request_to_fields",
    "slot_from_fields",
    "tombstone_from_fields",
]
