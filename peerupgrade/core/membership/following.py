"""Brings the store, the disk and the program in line with what the node knows.

A newer record is always applied in the same order, however it arrived: it is saved to disk (R11),
the application's callbacks run, operations of the previous version drain (R15), and the node
confirms. Only the beginning of a raise is acknowledged before it is saved; see `announcement`.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.membership.announcement import (
    NO_ANNOUNCEMENT,
    Announcement,
    only_announces_raise,
)
from peerupgrade.core.membership.knowledge import Knowledge, NodeState
from peerupgrade.core.membership.record_events import record_events
from peerupgrade.core.membership.registration import (
    NodeFacts,
    Stray,
    Wait,
)
from peerupgrade.core.membership.reports import reported_health
from peerupgrade.core.membership.switching import (
    incompatibility,
    owed_switch,
    with_switch_owed,
)
from peerupgrade.core.messages.broadcasts import FloorAcknowledged
from peerupgrade.core.messages.effects import (
    CallStore,
    Effect,
    Emit,
    Persist,
    PersistedState,
    Requester,
    SendToMaster,
    Stopped,
    Timer,
)
from peerupgrade.core.messages.inputs import ContractedEarly, ContractionWaits
from peerupgrade.core.messages.replies import (
    Refused,
)
from peerupgrade.core.messages.requests import (
    Leave,
    ReadRecord,
    Request,
)
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.notes import SwitchFailure, SwitchObstacle
from peerupgrade.core.model.record import ClusterRecord, is_newer
from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.versions import Behaviour
from peerupgrade.wording.sentences import explained

_POLL_S = 0.5
_UNCONFIRMED = (
    "the store has not confirmed it since its start; its program runs, because it was a member with"
    " this release when it was last confirmed"
)
_FROM_PEER = "the store has not confirmed it since its start; it uses the last known version"


class Following(Knowledge):
    """The part of a node that keeps the store, the node's disk and its program in step.

    It sends the next request to the store, saves newer cluster records, and switches the program to
    the acting version in those records.
    """

    __slots__ = ()

    # --- the next request -------------------------------------------------------------------------

    def request_next(self, now: float) -> list[Effect]:
        """Send the next request that keeps the store up to date, unless one is in progress.

        The request reads the cluster record, registers this node, or reports its state. The result
        may instead save to disk first or set a timer, and is empty if nothing is due.
        """
        if self._pending is not None or not self.persisted_state.token or self.disk.blocks_requests:
            return []
        leaves_blindly = self._stop and self.store_failed_s is not None
        confirmed = self._confirmed_release
        if confirmed != self.disk.newest.confirmed and not self.saving and not leaves_blindly:
            return self.disk.save(replace(self.disk.newest, confirmed=confirmed))
        request = ReadRecord() if leaves_blindly else self._next_request()
        if request is None:
            return [] if self._stop is None else [Stopped()]
        if isinstance(request, Wait):
            return [self.timers.set(Timer.RETRY_STORE, now + _POLL_S)]
        if isinstance(request, Leave) and self.persisted_state.confirmed is not None:
            # Wait until the disk is writable. Otherwise the next start could take itself for a
            # member.
            return []
        if isinstance(request, Stray):
            assert self.view is not None
            self.refusal = Refused(Rule.OTHER_STORE, self.view)
            return self._suspend(NodeState.REFUSED, rule_text(Rule.OTHER_STORE), Rule.OTHER_STORE)
        self._pending = request
        self._calls += 1
        return [CallStore(Requester.MEMBERSHIP, request, self._calls)]

    def _next_request(self) -> Request | Wait | Stray | None:
        number = self._calls + 1
        if self._stop is not None:
            record = self.record
            if record is None:
                return None
            return self.registration.last_request(
                self._facts, record.generation, number, leave=self._stop
            )
        if self.state in (NodeState.REFUSED, NodeState.EXCLUDED):
            return None
        if self._stale or self.view is None:
            return ReadRecord()
        if not self.config.joins:
            return None
        return self.registration.next_request(self._facts, self.view, number, self.rng)

    @property
    def _facts(self) -> NodeFacts:
        return NodeFacts(
            self.config,
            self.persisted_state,
            self.operating,
            self._is_draining,
            self.failure or self.switch.running or self.contracted or self.uncontracted,
            reported_health(self.config, self.health, self.view.record if self.view else None),
            self.preparation,
            self.epoch_seen,
            self.switch,
            self.now_s,
        )

    @property
    def _is_draining(self) -> bool:
        """True while the program may still behave in a way that the cluster has moved on from.

        That behaviour belongs to a previous acting version, or to a next version that was turned on
        provisionally and then taken back. The result stays true until the program has switched, and
        the operations that began before the switch have ended.
        """
        record = self.persisted_state.record
        probation = record.probation if record is not None else None
        may_be_on = (None, probation.version if probation is not None else None)
        if owed_switch(self.switch, self.disk.newest) is not None:
            return True
        return self.switch.draining or self.provisional not in may_be_on  # mutant: R37 disk

    # --- state on disk ----------------------------------------------------------------------------

    def save_turn_progress(self, progress: TurnProgress) -> list[Effect]:
        """Save the progress of this node's upgrade. It takes effect once it is on disk."""
        return self.disk.save(replace(self.disk.newest, turn_progress=progress))

    def saved(self, now: float, state: PersistedState) -> list[Effect]:
        """Continue after the node's state was saved: switch versions if due, and tell the store.

        `state` is what has reached the disk. Nothing happens if a newer state is being saved by
        now.
        """
        if state != self.disk.wanted:
            return []
        effects: list[Effect] = [*record_events(self.persisted_state.record, state.record)]
        if self.disk.failures:
            self.failure = ""
        self.disk.finish()
        self.announcement = NO_ANNOUNCEMENT
        record = self.disk.take_next_record()
        effects += self._save_record(record) if record is not None else []
        return effects + self._adopt_acting_version() + self.request_next(now)

    def save_failed(self, now: float, error: str) -> list[Effect]:
        """Report that the node's state could not be saved to disk, and schedule another attempt."""
        self.failure = f"cannot save its state to disk: {error}"
        retry = self.disk.retry_later(now)
        sentence = explained("This node cannot save its state to disk, and will try again", error)
        return [Emit(EventName.DISK_FAILED, error, sentence), retry, *self.request_next(now)]

    def save_known_record(self) -> list[Effect]:
        """Save the cluster record last read from the store, if it is newer than the one on disk.

        Nothing is saved while the store may have lost writes.
        """
        view = self.view
        known = view.record if view is not None and view.verified else None
        return self._save_record(known) if known is not None else []

    def _save_record(self, record: ClusterRecord) -> list[Effect]:
        """Save a cluster record to disk if it is newer; it is applied once it is there.

        An exception is a record that only announces a rise of the acting version. That one is first
        acknowledged to the master, and saved only if the rise takes long.
        """
        if self.saving:
            self.disk.save_later(record)
            return []
        known = self.persisted_state
        state = self._with_record(known, record)
        if state == known:
            return []
        if self.operating == record.acting and only_announces_raise(known.record, record):
            if not self.announcement.is_of(record):
                self.announcement = Announcement(record.revision, record.epoch, self.now_s)
                return [self._acknowledge(record)]
            if not self.announcement.is_overdue(self.now_s):
                return []
        # A node must not operate at a version that a crash could make it forget (R11).
        return self.disk.save(state)  # mutant: R11

    def _acknowledge(self, record: ClusterRecord) -> Effect:
        """Tell the master that this member knows that the acting version is about to rise (R19)."""
        floor = (record.epoch, record.floor_revision)
        return SendToMaster(FloorAcknowledged(self.config.id, self.incarnation, *floor))

    def _with_admission(self, incarnation: int, token: str) -> PersistedState:
        """Return the node's state to save, with the facts of its admission added.

        These are the number of the node's registration (incarnation), the random token with which
        it was admitted, and the address of the store that admitted it.
        """
        store = self.config.store
        return replace(self.disk.newest, incarnation=incarnation, admitted_token=token, store=store)

    def _with_record(self, state: PersistedState, record: ClusterRecord) -> PersistedState:
        """Return the node's state to save, with `record` as its cluster record if that is allowed.

        The state is returned unchanged unless the node serves and the record is newer. The record
        must also come from a store that has not been checked for lost writes since it last
        confirmed the node's membership. It must not lower the acting version, except by a downgrade
        (R10).
        """
        if (
            not self.registration.registered
            or self.registration.member_state is not MembershipState.SERVING
        ):
            return state
        # A record from before the store's last verification may be one that the store has lost
        # (R24).
        if not record.identity or record.verification != self.registration.confirmed:  # mutant: R24
            return state
        known = state.record
        if known is not None:
            if record.generation != known.generation or not is_newer(record, known):
                return state
            if record.acting_order < known.acting_order:
                self._stale = True
                return state
        if self.config.has_lasting_switches:
            state = with_switch_owed(state, record)
        return replace(state, record=record, epoch=max(record.epoch, state.epoch))

    # --- operating --------------------------------------------------------------------------------

    @property
    def _may_operate(self) -> bool:
        return (
            self.registration.registered
            and self.registration.member_state is MembershipState.SERVING
            and self._stop is None
        )

    def _adopt_acting_version(self) -> list[Effect]:
        """Switch the program to the acting version that the node has saved, if it may do so now."""
        record = self.persisted_state.record
        if not self._may_operate or record is None or record.acting is None:  # mutant: R20
            return []
        if self.switch.switching is not None or self.saving:
            return []
        if self.registration.admit_again and self.operating is None:  # mutant: R20f
            return []  # the store must admit it again first (R20)
        reason = incompatibility(self.config, record)
        if reason:
            return self._suspend(NodeState.SUSPENDED, reason)
        owed_from = owed_switch(self.switch, self.persisted_state)
        if self.operating != record.acting or owed_from is not None:
            return [self.switch.begin_switch(self.now_s, record.acting, owed_from)]
        probation = record.probation
        return self.switch.behave(probation.version if probation is not None else None)

    @property
    def _is_told_before_verification(self) -> bool:
        """True if the store is not trusted yet, but another node has sent the acting version.

        A store that may have lost writes can stay untrusted for as long as a member's lease lasts.
        An ephemeral node (one in a container) does not wait that long, and uses the acting version
        from the other node (R53).
        """
        return self.peer_record is not None and self.view is not None and not self.view.verified

    def _prepare_unconfirmed(self) -> list[Effect]:
        """Switch the program to the last known acting version while the store is unavailable.

        This lets the program run before the store has admitted the node. The version comes from the
        node's disk, or from another node. Nothing happens unless the node is allowed to start its
        program without the store's confirmation.
        """
        record, last = self.persisted_state.record or self.peer_record, self.switch.last
        is_waiting = self.store_failed_s is not None or self._is_told_before_verification
        if not is_waiting or self.switch.switching is not None:
            return []
        if not self._may_run_unconfirmed or record is None or record.acting is None:
            return []
        if last is not None and last.version == record.acting:
            return []
        return [self.switch.begin_switch(self.now_s, record.acting)]

    def switched(self, now: float, attempt: int) -> list[Effect]:
        """Operate at the new acting version, because the program's callbacks for it have succeeded.

        `attempt` is the number of the switch that ran them. Results of earlier switches are
        ignored.
        """
        if not self.switch.is_current(attempt):
            return []
        version, self.failure = self.switch.end_switch(), ""
        if self._may_run_unconfirmed and not self.registration.registered:
            self.switch.last = Behaviour(version)
            self.reason = _UNCONFIRMED if self.peer_record is None else _FROM_PEER
            sentence = f"This node serves at {version} unconfirmed: {self.reason}."
            return [Emit(EventName.UNCONFIRMED, self.reason, sentence)]
        if not self._may_operate:
            return []
        record = self.persisted_state.record
        if record is None or record.acting != version:
            return self._adopt_acting_version()  # the acting version has changed in the meantime
        self.state, self.reason, self.rule = NodeState.OPERATING, "", ""
        self.refusal = None
        effects = self.switch.operate(now, version, record.raised_revision)
        newest = self.disk.newest
        if self.switch.previous is not None and owed_switch(self.switch, newest) is not None:
            effects += self.disk.save(replace(newest, owed_from=None))
        return effects + self._adopt_acting_version() + self.request_next(now)

    def switch_failed(self, now: float, attempt: int, error: str) -> list[Effect]:
        """Handle a failure of the program's callbacks for a new acting version.

        The node keeps its previous version, reports the error, and schedules another attempt.
        `attempt` is the number of the failed switch; results of earlier switches are ignored.
        """
        if not self.switch.is_current(attempt):
            return []
        self.failure, record = error, self.persisted_state.record
        is_outdated = record is not None and record.acting != self.switch.switching
        pause_s = self.switch.fail_switch()
        retry = self.timers.set(Timer.RETRY_SWITCH, now + (0.0 if is_outdated else pause_s))
        sentence = explained(
            "The program could not switch versions, and will be asked again", error
        )
        return [retry, Emit(EventName.CALLBACK_FAILED, error, sentence), *self.request_next(now)]

    def retry_switch(self, now: float) -> list[Effect]:
        """Try again to save the node's state or to switch the program, after a failure."""
        if self.disk.wanted is not None:
            return [Persist(self.disk.wanted)]
        return self._prepare_unconfirmed() + self._adopt_acting_version() + self.request_next(now)

    def drained(self, now: float, attempt: int) -> list[Effect]:
        """Confirm the new acting version to the store, because all earlier operations have ended.

        These are the program's operations that began under the previous version (R15). Nothing
        happens unless `attempt` is the number of the latest switch of versions.
        """
        return self.request_next(now) if self.switch.end_drain(attempt) else []

    def still_running(self, now: float, attempt: int, operation: str) -> list[Effect]:
        """Tell the store which long-running operation delays this node's switch of versions.

        Nothing happens unless `attempt` is the number of the latest switch.
        """
        if attempt != self.switch.attempt or not self.switch.draining:
            return []
        self.switch.running = SwitchFailure(SwitchObstacle.RUNNING_OPERATION, operation).text
        return self.request_next(now)

    def report_schema(self, now: float, event: ContractedEarly | ContractionWaits) -> list[Effect]:
        """Tell operators of a contraction that came too early or waits, or withdraw that report."""
        if isinstance(event, ContractedEarly):
            failure = SwitchFailure(SwitchObstacle.EARLY_CONTRACTION, event.revision)
            self.contracted = failure.text if event.revision else ""
        else:
            is_stuck = event.needs_operator
            kind = SwitchObstacle.STUCK_CONTRACTION if is_stuck else SwitchObstacle.DUE_CONTRACTION
            self.uncontracted = SwitchFailure(kind, event.reason).text if event.reason else ""
        return self.request_next(now)

    def _suspend(self, state: NodeState, reason: str, rule: str = "") -> list[Effect]:
        if state is not self.state:
            self.state_since_s = self.now_s
        self.state, self.reason, self.rule = state, reason, rule
        return self.switch.stop(reason)
