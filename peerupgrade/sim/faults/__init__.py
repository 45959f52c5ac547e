"""Faults, and what operators do in the meantime, by name."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from peerupgrade.sim.faults import network, nodes, people, servers
from peerupgrade.sim.faults.hand import Fault, Hand, on_a_machine

__all__ = ["FAULTS", "FIRST_FAULTS", "LATER_FAULTS", "Fault", "Hand"]

FIRST_FAULTS: Mapping[str, Fault] = {
    "node killed": nodes.kill,
    "node killed, disk lost": nodes.kill_and_wipe,
    "node flaps": nodes.flap,
    "node paused": nodes.pause,
    "crash point armed": nodes.arm,
    "clock jumped": nodes.jump_clock,
    "clock drifts": nodes.drift_clock,
    "disk full": partial(nodes.disturb, flag="disk_full", for_s=(0.5, 6.0)),
    "callback failed": nodes.fail_callback,
    "callback hung": nodes.hang_callback,
    "codec failed": partial(nodes.disturb, flag="codec_fails", for_s=(1.0, 8.0)),
    "program unhealthy": partial(nodes.disturb, flag="unhealthy", for_s=(1.0, 8.0)),
    "step before the raise failed": partial(nodes.fail_once_everywhere, counter="step_fails"),
    "second node of the same name": nodes.start_impostor,
    "messages lost": network.lose,
    "messages duplicated": network.duplicate,
    "messages delayed": network.delay,
    "one node's messages delayed": network.slow_link,
    "node cut from the store": partial(network.cut, flags=("requests_cut", "answers_cut")),
    "node's requests cut off": partial(network.cut, flags=("requests_cut",)),
    "node's answers cut off": partial(network.cut, flags=("answers_cut",)),
    "node cut from lock servers": network.cut_locks,
    "pub/sub messages lost": partial(network.disturb_bus, flag="bus_cut"),
    "pub/sub messages out of order": partial(network.disturb_bus, flag="bus_reorders"),
    "gossip partitioned": network.part,
    "node's gossip not sent": partial(network.disturb_gossip, flag="mute"),
    "node's gossip not received": partial(network.disturb_gossip, flag="deaf"),
    "store killed, restarted": partial(servers.restart, loses_writes=False),
    "store lost its last writes": partial(servers.restart, loses_writes=True),
    "store split in two": servers.split,
    "store wiped": servers.wipe,
    "store's replication id changed": servers.rename,
    "store out of memory": servers.fill,
    "replica lost": servers.lose_replica,
    "server's clock jumped": servers.jump_clock,
    "lock server lost": partial(servers.lose_lock_server, amnesia=False),
    "lock server lost everything": partial(servers.lose_lock_server, amnesia=True),
    "installed newer": partial(people.upgrade, releases=1),
    "release skipped": partial(people.upgrade, releases=2),
    "script upgrades all": people.orchestrate,
    "rollout started": people.roll_out,
    "rollout started again": people.roll_out,
    "bad release rolled out": people.roll_out_bad,
    "rollout paused": people.pause_rollout,
    "member retried or skipped": people.retry_or_skip,
    "rollout aborted": partial(people.abort_rollout, rollback=False),
    "rollout rolled back": partial(people.abort_rollout, rollback=True),
    "step of a turn failed": partial(nodes.fail_once_everywhere, counter="turn_fails"),
    "installed older": on_a_machine(people.stop_for_older),
    "upgrade rolled back": people.roll_back,
    "replaced in place": people.replace_in_place,
    "left and came back": people.leave,
    "marked away": people.mark_away,
    "node joined": people.join,
    "master resigned": people.resign,
    "hold": people.hold,
    "hold with an end": people.hold_for_a_while,
    "excluded": people.exclude_stopped,
    "excluded by lease": people.exclude_by_lease,
    "downgraded": people.lower_acting_version,
    "downgraded again": people.lower_acting_version,
}

# Added after seeds were kept as regression tests, see `plan`.
LATER_FAULTS: Mapping[str, Fault] = {
    "older release put back": people.put_back,
    "older release put back again": people.put_back,
    "hold released": people.release,
    "program exited": nodes.end_program,
    "program exited again": nodes.end_program,
    "node's machine copied": nodes.start_copy,
    "peerupgrade replaced": people.replace_agent,
    "peerupgrade replaced everywhere": people.replace_all_agents,
    "upgrades frozen": people.freeze,
    "partition killed, restarted": partial(servers.restart_partition, loses_writes=False),
    "partition failed over": partial(servers.restart_partition, loses_writes=True),
    "partition failed over again": partial(servers.restart_partition, loses_writes=True),
    "partition lost its replica": servers.lose_replica_of_partition,
    "partition out of memory": servers.fill_partition,
    "repartition": people.repartition,
    "repartition again": people.repartition,
    "installations spoiled": people.roll_out_spoiled,
    "installations spoiled again": people.roll_out_spoiled,
}

FAULTS: Mapping[str, Fault] = {**FIRST_FAULTS, **LATER_FAULTS}
