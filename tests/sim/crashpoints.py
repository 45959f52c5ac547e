"""The names of all crash points: the moments at which a node must survive a crash.

Every action that changes something outside the node (on disk, in the store, on a lock server, in
the application) has two crash points. One is before the action, and the other after it but before
the node learns the result. The simulator, and the tests that inject faults into real processes,
crash or pause nodes there, or make the action fail.
"""

from __future__ import annotations

from typing import get_args

from peerupgrade.core.messages import effects, requests
from peerupgrade.core.messages.locks import LockRequest
from peerupgrade.core.raising.acting import DecisionKind

# The requests with which a node writes. Commits are named separately, by their decision.
_WRITES = (
    requests.Init,
    requests.Admit,
    requests.Attach,
    requests.Report,
    requests.Leave,
    requests.Claim,
    requests.Convert,
    requests.Exclude,
    requests.MoveDocuments,
)
_LOCAL = {
    effects.Persist: "persist",
    effects.Switch: "switch",
    effects.FinishOperations: "drain",
    effects.RunHooks: "preparation",
    effects.ConvertDocuments: "codec",
    effects.RunTurnStep: "turn",
}


_LOCKS = {
    kind: f"lock {kind.__name__.lower().removesuffix('lock')}" for kind in get_args(LockRequest)
}
_WRITE_NAMES: dict[type, str] = {kind: kind.__name__.lower() for kind in _WRITES}
# The decisions without crash points. Most cannot occur in the simulations that set traps: there,
# programs have neither databases nor startups, no stopped node is expected back, and operators
# neither convert data back, retry it, nor set the clock.
_NEVER_ARMED = (
    DecisionKind.FIELDS_FILLED,
    DecisionKind.CLOCK_STEPPED,
    DecisionKind.BAKE_WATCHED,
    DecisionKind.STARTED,
    DecisionKind.AWAITING,
    DecisionKind.AWAITED,
    DecisionKind.CONVERTING_BACK,
    DecisionKind.CONVERTED_BACK,
    DecisionKind.RETRIED,
    # These can occur, but more crash points would change the traps of all kept seeds. A
    # separate test kills the master at them.
    DecisionKind.MIGRATIONS_NOTED,
    DecisionKind.MIGRATIONS_LOST,
    DecisionKind.VANISHED,
    DecisionKind.ACCOUNTED_FOR,
)
ACTIONS = (
    *_LOCAL.values(),
    *_WRITE_NAMES.values(),
    *(f"commit {kind}" for kind in DecisionKind if kind not in _NEVER_ARMED),
    *_LOCKS.values(),
)
CRASH_POINTS = tuple(f"{when} {action}" for action in ACTIONS for when in ("before", "after"))


def around(*kinds: DecisionKind) -> tuple[str, ...]:
    """Name the crash points just before and after the master stores these kinds of decisions."""
    return tuple(f"{when} commit {kind}" for kind in kinds for when in ("before", "after"))


def action_name(effect: effects.Effect) -> str:
    """Name an action for its crash points, as in "persist"; "" if it changes nothing outside."""
    match effect:
        case effects.CallStore(request=request):
            return store_action_name(request)
        case effects.CallLock(request=request):
            return lock_action_name(request)
        case _:
            return _LOCAL.get(type(effect), "")


def store_action_name(request: requests.Request) -> str:
    """Return the name of a request to the store, for naming its crash points; "" if it has none."""
    if isinstance(request, requests.Commit):
        return f"commit {request.kind}"
    return _WRITE_NAMES.get(type(request), "")


def lock_action_name(request: LockRequest) -> str:
    """Return the name of a request about the master's lock, such as "lock acquire"."""
    return _LOCKS[type(request)]
