"""Names of all events of a node; `peerupgrade watch` and the log show them."""

from __future__ import annotations

from peerupgrade.base.wording.described import Described


class EventName(Described):
    """The name and meaning of an event that a node writes to its log and its event stream."""

    # This node
    ADMITTED = "admitted", "The store has admitted this node."
    UNCONFIRMED = "unconfirmed", "The program runs, but no store has confirmed this start yet."
    ON_STANDBY = "on standby", "This node is a member, but cannot serve yet."
    ATTACHED = "attached", "This node has reported its persisted state to a store that changed."
    SUPERSEDED = "superseded", "Another process has taken the place of this node."
    FELL = "acting version fell", "The store has lost a raise, and nobody restored it in time."
    OPERATES = "operates", "This node operates at a version."
    SUSPENDED = "suspended", "This node does not operate; the detail says why."
    DISK_FAILED = "disk failed", "The state of this node could not be saved."
    CALLBACK_FAILED = "callback failed", "The program could not switch; the node tries again."
    # Its program
    PROGRAM = "program", "The agent has started or stopped the program."
    HEALTHY = "healthy", "The program runs, and passes its health checks if it has any."
    UNHEALTHY = "unhealthy", "The program does not run, or its probes fail."
    UNKNOWN = "unknown", "It is not known yet whether the program is healthy."
    # Its upgrade in a rollout
    TURN = "turn", "The upgrade of this node begins."
    STEP = "step", "A step of the upgrade of this node has ended."
    # Mastership
    MASTER = "master", "This node has become master."
    LOST_MASTERSHIP = "lost mastership", "This node is no longer master."
    COMMITTED = "committed", "This node, as master, has changed the cluster record."
    COMMIT_REFUSED = (
        "commit refused",
        "The store has refused a decision of this master, which tries again after a pause.",
    )
    HOOK_FAILED = "step failed", "A `before` hook or migration of the program has failed."
    PARTITIONS_CHANGED = (
        "partitions changed",
        "Partitions of the shared data have another server process, which may lack records.",
    )
    # The cluster
    NEW_MASTER = "new master", "Another node has become master."
    UPGRADE_BEGAN = "upgrade began", "A node has a newer version than the cluster acts at."
    HELD = "held", "An operator holds the acting version."
    RELEASED = "released", "The hold has ended."
    FLOOR = (
        "floor",
        "Older nodes are no longer admitted, because the acting version will rise. Only reported if"
        " that takes longer than a second.",
    )
    PROBATION = "probation", "Provisional behaviour has begun, and can still be taken back."
    PROBATION_WITHDRAWN = "probation withdrawn", "The provisional behaviour was taken back."
    ACTING = "acting", "The acting version has changed."
    SETTLED = "settled", "Every member operates at the acting version."
    VERIFIED = "verified", "The store was compared with what the members have persisted."
    COMPLETED = "completed", "The upgrade is complete."
    # Gossip
    NODE_JOINED = "node joined", "Gossip has found a node."
    NODE_RESTARTED = "node restarted", "A node was started again."
    NODE_INSTALLED = "node installed", "Another version was installed on a node."
    NODE_SUSPECTED = "node suspected", "A node does not answer."
    NODE_FAILED = "node failed", "A node has not answered for a while."
    NODE_RECOVERED = "node recovered", "A node answers again."
    NODE_LEFT = "node left", "A node has stopped or was excluded. It may still be a member."
    # The event stream
    WATCHING = "watching", "The stream has begun; the detail is the acting version."
