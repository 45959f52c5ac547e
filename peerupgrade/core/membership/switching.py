"""The version that a node operates at, and the switch to another one.

Theory of operation: a switch begins with the application's callbacks. Once they have succeeded, the
node operates at the new version while operations that began under the previous one drain (R15).
Each switch has a number, so late results of an earlier one are ignored.

Callbacks that fail may have done half of their work. So the node still "owes" a switch that has not
succeeded (R44). If the cluster returns to the version that the node still operates at, the
callbacks are told so. If their work outlives the node, the owed switch is saved to disk as well. A
node that starts with one first runs the callbacks as at every start, so that its program can run,
and then repeats the switch.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages.effects import (
    Effect,
    FinishOperations,
    Operate,
    PersistedState,
    Switch,
)
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.schemes import disputed_version
from peerupgrade.core.model.versions import Behaviour, Version

_RETRY = Backoff(1.0, 30.0)


@dataclass(slots=True)
class OperatingState:
    """The version that a node's program behaves as, and the progress of a switch to another.

    A switch first runs the program's callbacks. The node then uses the new version, and waits for
    operations that began under the previous one to end.
    """

    # None while the node does not operate
    version: Version | None = None
    switching: Version | None = None  # the version whose callbacks are running
    previous: Version | None = None  # the version that they switch from; None at the first switch
    # The target of a switch that has begun, and has not succeeded yet.
    unfinished: Version | None = None
    attempt: int = 0
    failures: int = 0  # consecutive failures of callbacks
    finishing: bool = False
    running: str = ""  # an operation of the previous version that has not ended for a while
    has_operated: bool = False
    last: Behaviour | None = None  # what the program was last told, even if the node has stopped
    raised_revision: int = 0  # the revision that made `version` the acting version
    # The next version, while its behaviour is on for a probation.
    provisional: Version | None = None
    began_s: float = 0.0  # the node's clock at the first attempt to switch to this version
    operates_since_s: float = 0.0

    def begin_switch(
        self, now_s: float, version: Version, owed_from: Version | None = None
    ) -> Effect:
        """Return the effect that runs the program's callbacks to switch it to `version`.

        The callbacks are also told the previous version, which is normally the one that the node
        operates at. When a failed or interrupted switch is repeated, `owed_from` is passed as the
        previous version instead.
        """
        if not self.failures:
            self.began_s = now_s
        self.switching, self.previous = version, owed_from or self.version
        if self.version not in (None, version):
            # If the cluster returns to the current version, the program must be told so (R44).
            self.unfinished = version  # mutant: R44 back
        self.attempt += 1
        return Switch(version, self.previous, self.attempt)

    def is_current(self, attempt: int) -> bool:
        """True if a result of the program's callbacks belongs to the switch that is running."""
        return attempt == self.attempt and self.switching is not None

    def end_switch(self) -> Version:
        """Note that the program's callbacks have succeeded, and return the new version."""
        assert self.switching is not None
        version, self.switching, self.failures = self.switching, None, 0
        return version

    def fail_switch(self) -> float:
        """Note that a callback for a new version has failed; return the seconds until a retry."""
        self.switching = None
        self.failures += 1
        return _RETRY.pause_s(self.failures)

    def delays_ms(self, now_s: float) -> tuple[int, int]:
        """Return the milliseconds since the last switch of versions began, and since it ended."""
        operates_ms = round((now_s - self.operates_since_s) * 1000)
        return round((now_s - self.began_s) * 1000), operates_ms

    def operate(self, now_s: float, version: Version, raised_revision: int) -> list[Effect]:
        """Operate at a version from now on, and wait for operations of the previous one to end.

        `raised_revision` is the revision of the cluster record that made it the acting version.
        """
        self.operates_since_s = now_s
        self.version, self.finishing, self.has_operated = version, True, True
        self.running, self.unfinished = "", None
        self.raised_revision, self.provisional = raised_revision, None
        self.last = Behaviour(version)
        return [Operate(version, ""), FinishOperations(Behaviour(version), self.attempt)]

    def behave(self, provisional: Version | None) -> list[Effect]:
        """Turn on the provisional behaviour of the next version, or with None turn it off.

        Requests and jobs that began earlier keep their behaviour. The returned effect waits for
        them to end (R37); there is none if nothing changes.
        """
        if self.version is None or provisional == self.provisional:
            return []
        self.provisional, self.finishing = provisional, True
        self.last = Behaviour(self.version, provisional)
        self.attempt += 1
        return [FinishOperations(Behaviour(self.version, provisional), self.attempt)]

    def end_finishing(self, attempt: int) -> bool:
        """Note that earlier operations have ended; False if `attempt` is not the latest switch."""
        if attempt != self.attempt:
            return False
        self.finishing, self.running = False, ""
        return True

    def stop(self, reason: str) -> list[Effect]:
        """Stop operating at any version, because the node is suspended or out of service."""
        if self.version is None:
            return []
        self.version, self.provisional, self.finishing = None, None, False
        self.running, self.unfinished = "", None
        return [Operate(None, reason)]


def owed_switch(switch: OperatingState, state: PersistedState) -> Version | None:
    """Return the starting version of a version switch that must be repeated; or None.

    Callbacks that failed or were interrupted may have done half of their work. So they run again,
    even if the node operates at the acting version by now (R44).
    """
    if state.record is None or switch.version is None or switch.version != state.record.acting:
        return None
    return state.owed_from or switch.unfinished


def with_switch_owed(state: PersistedState, record: ClusterRecord) -> PersistedState:
    """Return the node's state to save, noting that its program must still switch versions.

    The note is added if `record` has a new acting version, and names the version to switch from.
    The note lets a restarted node repeat a switch that had not succeeded (R44).
    """
    before = state.record.acting if state.record is not None else None
    if before is None or before == record.acting:
        return state
    owes_earlier_switch = state.owed_from not in (None, record.acting)
    # If an earlier switch is still owed, its starting version stays, because the program has not
    # left that version yet. The exception is a return to that very version.
    return state if owes_earlier_switch else replace(state, owed_from=before)  # mutant: R44


def incompatibility(config: NodeConfig, record: ClusterRecord) -> str:
    """Explain why the installed software does not fit the cluster's versions; "" if it does.

    The software must be new enough for the cluster (R12), and able to read the oldest shared data
    (R14).
    """
    lowest, installed = config.lowest, config.installed
    if record.acting is None or record.floor is None or record.data is None:
        return rule_text(Rule.FORMING)
    # The floor counts, and not the acting version: during a raise, others may have switched
    # already.
    # mutant: R12
    if installed < record.floor:
        acts = "is about to act" if record.is_raising else "acts"
        return f"the cluster {acts} at {record.floor}, and it has {installed}"
    disputed = disputed_version(record.scheme, config.scheme)
    # The cluster may have replaced a name in the list of versions while this node was frozen or cut
    # off. The node's own name for that position must not count as active (R60).
    if disputed is not None and disputed <= record.floor:  # mutant: R60 gate
        return f"the cluster has {disputed} in the place of one of its own versions"
    if lowest > record.data:
        return f"shared data may be in the format of {record.data}, and it reads {lowest} and newer"
    return ""


def may_run_unconfirmed(
    config: NodeConfig, state: PersistedState, newest: ClusterRecord | None
) -> bool:
    """True if the program of a restarted node may run before the store has admitted the node.

    That is allowed if the node has no lease, has never left the cluster, and still has the release
    that the store last confirmed. The acting version cannot have risen without such a member (R19),
    so the program still fits the cluster. The node itself still waits for admission (R20). `newest`
    is the newest cluster record that it knows.
    """
    progress = state.turn_progress
    # Only the confirmed release has blocked raises. Any other one may be too old by now.
    return (  # mutant: R20 release
        not config.lease_s
        and state.confirmed == config.installed
        and newest is not None
        and not (progress is not None and progress.is_out_of_service)
        and not reason_to_stop(config, newest, operates=True, supports_less=False)
    )


def reason_to_stop(
    config: NodeConfig, record: ClusterRecord | None, *, operates: bool, supports_less: bool
) -> str:
    """Explain why a node must stop until its new software is admitted; "" if it may go on."""
    reason = incompatibility(config, record) if record is not None and operates else ""
    if reason:
        return reason
    downgraded_from = record.downgraded_from if record is not None else None
    # Other members may still operate at the newer version, which this release cannot handle (R13).
    if downgraded_from is not None and config.installed < downgraded_from:  # mutant: R13e
        return f"not all members have confirmed the downgrade from {downgraded_from} here"
    # The cluster may have been downgraded, without this node's knowledge, to a version that the new
    # software no longer supports (R20).
    # mutant: R20d
    if supports_less:
        return (
            f"it no longer supports versions below {config.lowest}, and must be admitted again"
            " first"
        )
    return ""
