"""The master's work: watch the members, decide, and write the decisions to the store.

Theory of operation: the master keeps a copy of the store's state. Broadcasts about members update
it, and the master reads everything again whenever it has missed a change. `next_decision` and
`rollout_decision` decide from that copy, and the store accepts a decision only if the copy was
current. So an outdated copy costs one round trip and nothing else.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from math import inf

from msgspec.structs import asdict, replace

from peerupgrade.base.wording.sentences import explained
from peerupgrade.core.data.completion import POLL_S, ConversionWatch, is_data_pending
from peerupgrade.core.data.moving import MoveWatch
from peerupgrade.core.data.progress import due_hooks
from peerupgrade.core.liveness.verdicts import Liveness, Verdict, judge
from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.mastership.attendance import Attendance
from peerupgrade.core.mastership.commit_sentences import commit_sentence
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.mastership.due_hooks import DueHooks
from peerupgrade.core.mastership.lease_exclusion import next_exclusion, with_renewed_lease
from peerupgrade.core.mastership.observers import needs_caretaker
from peerupgrade.core.mastership.successor import successor_for_jobs
from peerupgrade.core.messages.broadcasts import (
    FloorAcknowledged,
    MasterHeartbeat,
    MemberChanged,
    MemberMessage,
)
from peerupgrade.core.messages.effects import (
    CallStore,
    Effect,
    Emit,
    Requester,
    Timer,
    WatchMembers,
)
from peerupgrade.core.messages.member_changes import with_acknowledgements, with_changes
from peerupgrade.core.messages.replies import (
    Audited,
    Conflict,
    Done,
    Failed,
    Fenced,
    Moved,
    NotMember,
    Refused,
    Reply,
    SnapshotRead,
)
from peerupgrade.core.messages.requests import (
    Audit,
    Commit,
    Exclude,
    ReadSnapshot,
    Request,
    ReturnSlot,
    TakeSlot,
)
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.hooks import Job
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord, is_newer
from peerupgrade.core.model.snapshot import Snapshot, has_rollout
from peerupgrade.core.raising.acting import Decision, DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.ahead import commit_after, raise_ahead
from peerupgrade.core.raising.blockers import lowest_installed
from peerupgrade.core.raising.decision_filter import (
    answering_members,
    awaited_members,
    may_allow_decision,
    still_awaited,
)
from peerupgrade.core.raising.expected_back import awaited_nodes
from peerupgrade.core.raising.witnesses import witnesses_heard_at_ms
from peerupgrade.core.reasons.cluster_reasons import refusal_text
from peerupgrade.core.rollout.order import should_hand_over
from peerupgrade.core.rollout.slots import slot_request, slots_after
from peerupgrade.core.rollout.transitions import rollout_decision

_RETRY_S = 0.2
_PAUSE_S = 1.0  # after a failure, and between reads without a subscription
_REFUSED_PAUSE_S_MAX = 5.0
_REACHABILITY_POLL_S = 0.5
_ANSWERED = (DecisionKind.FLOOR, DecisionKind.RAISED)  # every member answers these commits
_ANSWERS_S = 0.1  # after this time, the master decides although answers are missing
# These decisions begin or end a wait before a raise, which cannot be undone. The master makes them
# only right after it has read the store's clock, because its own clock may drift or jump.
_TIMED = (
    DecisionKind.BAKE_BEGAN,
    DecisionKind.BAKE_WATCHED,
    DecisionKind.BAKED,
    DecisionKind.PROBATION,
    DecisionKind.PROBATION_PASSED,
    DecisionKind.HOLD_ENDED,
)
_DRIFT, _JUMP_MS = 1.02, 500  # larger differences between two clocks mean a clock jump


@dataclass(slots=True)
class Master:
    """The work of the master: reading the store, making decisions and writing them back.

    `epoch` is 0, and this object is idle, while the node is not the master.
    """

    timers: Timers
    quarantine_s: float = 5.0
    hooks: DueHooks = field(default_factory=DueHooks)
    witness: Witness = field(default_factory=Witness)
    epoch: int = 0
    fenced: bool = False
    must_hand_over: bool = False  # a rollout is about to take this node down
    successor: str = ""  # a member with master jobs that this node lacks
    snapshot: Snapshot | None = None
    changes: tuple[MemberChanged, ...] = ()  # received while the store is read
    acknowledged: tuple[FloorAcknowledged, ...] = ()  # received directly; the store lacks them
    conversion: ConversionWatch = field(default_factory=ConversionWatch)
    moving: MoveWatch = field(default_factory=MoveWatch)
    full_pace: bool = False  # whether documents are moved without pauses; see `MoveWatch`
    observes: bool = False  # whether this node is an observer; see `observers`
    _token: str = ""
    _durable: bool = True  # whether the replicas have confirmed the last commit
    _read_at_s: float = 0.0
    attendance: Attendance = field(default_factory=Attendance)
    _read_due_s: float = inf  # when the check-ins of members must be read again
    _subscribed: bool = False
    _pending: Request | None = None
    _ahead: Commit | None = None  # the raise that was sent ahead, until the next commit
    _calls: int = 0
    _refusals: int = 0  # refused commits since the last one that succeeded
    _stale: bool = False  # whether the snapshot must be read again
    _awaited: frozenset[str] | None = None  # the members that must report before the next decision
    _not_before_s: float = 0.0
    _poll_not_before_s: float = 0.0  # without a subscription
    # The id of the store's quarantine; the next field says since when it is known.
    _verification: int = 0
    _unverified_since_s: float = 0.0
    _partition_servers: Mapping[tuple[int, int], str] = field(default_factory=dict)
    _own_slots: frozenset[str] = frozenset()  # slots that the store confirmed to this mastership
    _slots_not_before_s: float = 0.0
    _since_ms: int = 0  # the store's clock when it was first read, or after it had jumped

    def clone(self, timers: Timers) -> Master:
        """Return an independent copy of the master's state that uses `timers`, for tests."""
        clone = copy(self)
        clone.timers = timers
        clone.hooks, clone.conversion = copy(self.hooks), copy(self.conversion)
        clone.moving, clone.witness = copy(self.moving), copy(self.witness)
        clone.attendance = copy(self.attendance)
        return clone

    # --- beginning and end ------------------------------------------------------------------------

    def begin(self, now: float, epoch: int, token: str, durable: bool) -> list[Effect]:
        """Start working as master: subscribe to the changes of members, then read the store.

        If the subscription fails, the master polls the store. `epoch` is this master's number, and
        `token` proves that it holds the master's lock. `durable` says whether the store's replicas
        have confirmed the write that made this node master.
        """
        self.epoch, self._token, self._durable = epoch, token, durable
        self.fenced, self.must_hand_over, self.successor = False, False, ""
        self.snapshot, self._pending, self._subscribed = None, None, False
        self.acknowledged, self._refusals, self._ahead = (), 0, None
        self.hooks.begin()
        self.conversion, self.moving = ConversionWatch(), MoveWatch(self.full_pace)
        self._own_slots, self._slots_not_before_s = frozenset(), 0.0
        self._not_before_s, self._poll_not_before_s, self._since_ms = 0.0, now + _PAUSE_S, 0
        poll = self.timers.set(Timer.DECIDE, self._poll_not_before_s)
        sentence = "This node is now the master, which decides for the cluster."
        return [WatchMembers(True), poll, Emit(EventName.MASTER, f"epoch {epoch}", sentence)]

    def end(self) -> list[Effect]:
        """Stop working as master: interrupt running migrations, and stop watching the members."""
        epoch, self.epoch = self.epoch, 0
        self.snapshot, self._pending = None, None
        return [
            *self.hooks.stop(),
            WatchMembers(False),
            Emit(EventName.LOST_MASTERSHIP, f"epoch {epoch}", "This node is no longer the master."),
        ]

    # --- inputs -----------------------------------------------------------------------------------

    def members_subscribed(self, now: float) -> list[Effect]:
        """Read the store after subscribing to changes of members, in case some were missed."""
        self._subscribed = True
        return self.read_again(now)

    def read_again(self, now: float) -> list[Effect]:
        """Read the store, because the master's copy of its state may be outdated."""
        self._stale = True
        return self.decide(now)

    def receive_members(self, now: float, messages: Sequence[MemberMessage]) -> list[Effect]:
        """Apply messages about changed members to the master's copy of the store's state.

        The master then looks for its next decision, if the changes may have made one possible.
        """
        acknowledged = [message for message in messages if isinstance(message, FloorAcknowledged)]
        self.acknowledged += tuple(acknowledged)
        self._awaited = still_awaited(self._awaited, [message.id for message in messages])
        changes = [message for message in messages if isinstance(message, MemberChanged)]
        if isinstance(self._pending, ReadSnapshot):
            self.changes += tuple(changes)
        before = self.snapshot
        if before is None:
            return []
        if changes:
            changed = with_changes(before, changes)
            if changed is None:
                return self.read_again(now)
            self.snapshot = changed
        if self._awaited is None or any(
            may_allow_decision(before, message.id, message.member) for message in changes
        ):
            return self.decide(now)
        return []

    def receive_record(self, now: float, record: ClusterRecord) -> list[Effect]:
        """Put a broadcast cluster record into the master's copy of the store, and decide again.

        Such a record comes from an operator's command, for example.
        """
        if self.snapshot is None or not self.snapshot.verified:
            return self.read_again(now)
        if record.identity != self.snapshot.identity:
            return self.read_again(now)
        if record.downgrade is not None:  # it depends on shared data, which is not broadcast
            return self.read_again(now)
        if not is_newer(record, self.snapshot.record):
            return []  # for example its own commit, after whose reply it has already decided
        if not record.data_layout.is_own_store:  # reading also gives the partitions the new record
            return self.read_again(now)
        self.snapshot = self.snapshot.updated(record=record)
        return self._decide_after_news(now)

    def _decide_after_news(self, now: float) -> list[Effect]:
        """Decide again. If the store has made the raise that was sent ahead, note that first."""
        ahead, record = self._ahead, self.snapshot.record if self.snapshot else None
        if ahead is None or record is None or self._pending is not None:
            return self.decide(now)
        if (record.epoch, record.raised_revision) != (ahead.record.epoch, ahead.revision + 1):
            return self.decide(now)
        if record.has_just_moved:
            return self._committed(now, ahead, record, self._durable)
        self._ahead = None
        return [_commit_event(ahead), *self.decide(now)]

    def reachability_changed(self, now: float) -> list[Effect]:
        """Let the master decide again, because gossip has lost or found a node."""
        return self.decide(now) if self.snapshot is not None else []

    def receive_heartbeat(self, now: float, heartbeat: MasterHeartbeat) -> list[Effect]:
        """Read the store again if the master's copy of its state has missed a change.

        The store broadcasts a heartbeat with its revision numbers whenever the master extends its
        lock. Higher numbers than in the copy reveal the missed change.
        """
        if self.snapshot is None or self._pending is not None:
            return []
        record = self.snapshot.record
        missed = record is None or heartbeat.revision > record.revision
        if missed or heartbeat.members_revision > self.snapshot.members_revision:
            return self.read_again(now)
        return []

    def receive_verification(self, now: float, verification: int) -> None:
        """Note when this node learned that the store may have lost writes.

        `verification` identifies the incident, and only the first call for each incident counts.
        The store is trusted again only after a waiting time. The master measures that time on its
        own clock as well as the server's, because the server's clock may jump (R16).
        """
        if verification != self._verification:
            self._verification, self._unverified_since_s = verification, now

    def hooks_done(self, now: float, job: Job, epoch: int) -> list[Effect]:
        """Continue the upgrade after the program's hooks, such as migrations, have succeeded.

        `job` says which hooks ran, and `epoch` is the number of the master that started them. The
        result of an outdated run is ignored.
        """
        if epoch != self.epoch or not self.hooks.succeed(job):
            return []
        return self.decide(now)

    def hooks_failed(self, now: float, job: Job, epoch: int, error: str) -> list[Effect]:
        """Handle the failure of a hook, such as a migration, which runs again after a pause.

        `job` says which hooks ran, and `epoch` is the number of the master that started them. The
        effects log the failure and let the master go on; there are none for an outdated run.
        """
        if epoch != self.epoch or not self.hooks.fail(job, error):
            return []
        self._not_before_s = now + _PAUSE_S
        sentence = explained("A hook of the program has failed, and will run again", error)
        return [Emit(EventName.HOOK_FAILED, error, sentence), *self.decide(now)]

    # --- replies ----------------------------------------------------------------------------------

    def replied(self, now: float, call: int, reply: Reply) -> list[Effect]:
        """Handle the store's reply to the master's pending request.

        `call` is the number of the answered request. Replies to earlier requests are ignored.
        """
        if call != self._calls or self._pending is None:
            return []
        request, self._pending = self._pending, None
        if isinstance(request, TakeSlot | ReturnSlot) and isinstance(reply, Done | Refused):
            return self._slot_replied(now, request, done=isinstance(reply, Done))
        if isinstance(request, Exclude) and isinstance(reply, Done | NotMember | Refused):
            return self._exclusion_replied(now, reply)
        if isinstance(request, Commit) and isinstance(reply, Refused):
            return self._commit_refused(now, request, reply.rule)
        return self._other_reply(now, request, reply)

    def _other_reply(self, now: float, request: Request, reply: Reply) -> list[Effect]:
        effects: list[Effect] = []
        match reply:
            case SnapshotRead(snapshot):
                effects = self._snapshot_read(now, snapshot)
                if isinstance(request, ReadSnapshot) and request.calls_roll:
                    self.attendance.called(now, snapshot)
            case Done(view, durable):
                assert isinstance(request, Commit)
                return self._committed(now, request, view.record, durable)
            case Audited():
                assert isinstance(request, Audit)
                self.conversion.collection_audited(request.collection, reply)
                self._stale = self._stale or bool(reply.older)  # the counters have changed
            case Moved():
                self.moving.moved(now, reply)
            case Fenced():
                self.fenced = True
                return []
            case Failed():
                self.witness.store_failed(now)
                self._stale = True
                if isinstance(request, Commit):
                    self._durable = False  # it may have been written, and may get lost
                return [self.timers.set(Timer.DECIDE, now + _RETRY_S)]
            case _:  # conflict or unverified
                self._stale = self._stale or not self._has_caught_up(request, reply)
                lost_race = isinstance(request, Commit) and not request.repair
                if not lost_race:  # anything else could repeat itself endlessly
                    return [self.timers.set(Timer.DECIDE, now + _RETRY_S)]
        return effects + self._decide_after_news(now)

    def _commit_refused(self, now: float, request: Commit, rule: str) -> list[Effect]:
        """Handle the store's refusal of a master's decision: pause, then read the store again.

        The pause grows with each refusal, because the master may well make the same decision again.
        """
        self._refusals += 1
        pause_s = min(_REFUSED_PAUSE_S_MAX, _RETRY_S * 2 ** min(self._refusals - 1, 10))
        self._stale, self._not_before_s = True, now + pause_s  # mutant: refused pause
        effects: list[Effect] = [self.timers.set(Timer.DECIDE, now + pause_s)]
        if self._refusals == 1:
            refusal = refusal_text(request.kind, rule)
            sentence = f"The master will try again, because {refusal}. See `peerupgrade why`."
            effects.append(Emit(EventName.COMMIT_REFUSED, refusal, sentence))
        return effects

    def _has_caught_up(self, request: Request, reply: Reply) -> bool:
        """True if a decision was refused as outdated, but the master's copy is newer by now.

        The broadcasts about the changed members have then arrived, so the master can decide again
        without reading the store. Reading thousands of members takes so long that another member
        would change meanwhile.
        """
        snapshot = self.snapshot
        if not (isinstance(request, Commit) and isinstance(reply, Conflict) and snapshot):
            return False
        return snapshot.members_revision > request.members_revision

    def _snapshot_read(self, now: float, snapshot: Snapshot) -> list[Effect]:
        has_jumped = self._has_clock_jumped(now, snapshot)
        if has_jumped:
            self.witness.store_failed(now)  # all check-ins now seem older than they are
        if not self._since_ms or has_jumped:  # mutant: R7d
            self._since_ms, self.attendance = snapshot.now_ms, Attendance()
        self.snapshot, self._read_at_s = self._with_later_changes(snapshot), now
        self.conversion.snapshot_read(snapshot)
        if not snapshot.verified:
            self.receive_verification(now, snapshot.quarantine_until_ms)
        changed = ", ".join(self._changed_partitions(snapshot))
        if not changed:
            return []
        sentence = (
            f"These partitions of the shared data may lack records, because their server has"
            f" restarted or was replaced: {changed}."
        )
        return [Emit(EventName.PARTITIONS_CHANGED, changed, sentence)]

    def _changed_partitions(self, snapshot: Snapshot) -> list[str]:
        """Return the partitions of shared data whose server has restarted or was replaced.

        The result has their numbers as text. The servers are compared with those of earlier
        snapshots, and remembered for the next call.
        """
        layout = snapshot.record.layout if snapshot.record is not None else 0
        known = self._partition_servers
        current = {(layout, at): server for at, server in enumerate(snapshot.partitions) if server}
        before = {key: server for key, server in known.items() if key[0] == layout}
        self._partition_servers = {**before, **current}
        return [
            str(key[1]) for key, identity in current.items() if known.get(key, identity) != identity
        ]

    def _with_later_changes(self, snapshot: Snapshot) -> Snapshot:
        """Return a snapshot just read from the store, updated with what was broadcast meanwhile."""
        known = self.snapshot
        if known is not None:  # most members are the same, and need not be classified again
            snapshot = known.updated(**asdict(snapshot))
        changed, self.changes = with_changes(snapshot, self.changes), ()
        if changed is None:
            self._stale, changed = True, snapshot
        if known is None or known.identity != snapshot.identity or not snapshot.verified:
            return changed
        newer, record = known.record, snapshot.record
        if newer is None or record is None or newer.generation != record.generation:
            return changed
        return changed.updated(record=newer) if is_newer(newer, record) else changed

    def _has_clock_jumped(self, now: float, snapshot: Snapshot) -> bool:
        """True if the store's clock has jumped ahead of this node's since the last read.

        Members' leases would then seem to have ended. So the master gives each member the time of a
        whole lease to renew, before it excludes any (R7).
        """
        if self.snapshot is None or not self.snapshot.now_ms:
            return False
        passed_ms = (now - self._read_at_s) * 1000
        return snapshot.now_ms - self.snapshot.now_ms > passed_ms * _DRIFT + _JUMP_MS

    def _slot_replied(
        self, now: float, request: TakeSlot | ReturnSlot, *, done: bool
    ) -> list[Effect]:
        """Handle the store's reply to a request to take or return slots.

        `done` says whether the store has carried out the request. The master takes a member down
        only under a slot that the store has acknowledged, because no failover loses such a slot
        (R29).
        """
        assert self.snapshot is not None
        self._own_slots = self._own_slots.difference(request.ids)
        if not done:  # too many members are down
            self._stale, self._slots_not_before_s = True, now + _PAUSE_S
            return self.decide(now)
        self.snapshot = slots_after(self.snapshot, request, self.store_now_ms(now))
        if isinstance(request, TakeSlot):
            self._own_slots = self._own_slots.union(request.ids)
        return self.decide(now)

    def _exclusion_replied(self, now: float, reply: Done | NotMember | Refused) -> list[Effect]:
        match reply:
            # Renewals are not broadcast.
            case Refused(other=Member(id=name, lease_until_ms=until_ms)):
                assert self.snapshot is not None
                self.snapshot = with_renewed_lease(self.snapshot, name, until_ms)
            case _:
                self._stale = True
        return self.decide(now)

    def _committed(
        self, now: float, request: Commit, record: ClusterRecord | None, durable: bool
    ) -> list[Effect]:
        self._durable, self._refusals = durable, 0
        self._ahead = commit_after(request, record) if request.raise_ahead and record else None
        if durable:
            self.conversion.commit_is_durable()
        else:
            self._not_before_s = now + _PAUSE_S
        if self.snapshot is not None and record is not None:
            # Reading updates the partitions.
            if request.repair or not record.data_layout.is_own_store:
                self._stale = True
            elif record.downgrade is not None and not record.downgrade.formats_enforced:
                self._stale = True  # it depends on shared data, which is not broadcast
            # mutant: copy
            elif is_newer(record, self.snapshot.record):  # a later one may have arrived already
                self.snapshot = self.snapshot.updated(record=record)
        committed = _commit_event(request)
        if durable and self._awaits_answers(request, record):
            return [committed, self.timers.set(Timer.DECIDE, now + _ANSWERS_S)]
        return [committed, *self._decide_after_news(now)]

    def _awaits_answers(self, request: Commit, record: ClusterRecord | None) -> bool:
        """True if the master can just wait for members to confirm the decision it has written.

        `request` is that write, and `record` the cluster record that the store has returned for it.
        Members confirm only a raise and its announcement; the master then notes whom it waits for.
        The result is false for any other decision, and if the record or the members have changed
        since the write. The master should then decide again at once.
        """
        snapshot = self.snapshot
        if request.kind not in _ANSWERED or snapshot is None or self._stale:
            return False
        if snapshot.record != record or snapshot.members_revision != request.members_revision:
            return False
        self._awaited = answering_members(snapshot, self.acknowledged)
        return self._awaited is not None

    # --- deciding ---------------------------------------------------------------------------------

    def store_now_ms(self, now: float) -> int:
        """Estimate the store's clock from its last reading and this node's own clock.

        `now` is the node's clock in seconds. The result is 0 before the store was first read.
        """
        if self.snapshot is None:
            return 0
        return self.snapshot.now_ms + int((now - self._read_at_s) * 1000)

    def decide(self, now: float) -> list[Effect]:
        """Make the master's next decision and send it to the store, or wait for a change.

        A decision is a step such as raising the acting version, upgrading the next node, or
        excluding a member whose lease has ended.
        """
        self._awaited = None
        if not self.epoch or self._pending is not None or self.fenced:
            return []
        if self.snapshot is None or self._stale:
            return self._read(now)
        if now < self._not_before_s:
            return [self.timers.set(Timer.DECIDE, self._not_before_s)]
        # An observer must not cause a raise, so it does only the work that cannot wait (R54).
        # mutant: R54
        if self.observes and not needs_caretaker(self.snapshot, lowest_installed(self.snapshot)):
            return []  # it resigns as soon as its membership knows this record
        self._apply_acknowledgements(self.snapshot)
        snapshot = self.snapshot
        now_ms = self.store_now_ms(now)
        liveness = judge(snapshot, self.witness.evidence(now, now_ms), self.attendance.called_ms)
        self._read_due_s = self.attendance.next_read_s(now, snapshot, liveness, self._read_at_s)
        decision = next_decision(snapshot, now_ms, self._knowledge(snapshot))
        if decision is None and not self.attendance.is_calling:
            decision = rollout_decision(snapshot, now_ms, self._own_slots, liveness)
        trusted_s = self._unverified_since_s + self.quarantine_s
        if decision is not None and decision.kind is DecisionKind.VERIFIED and now < trusted_s:
            return [self.timers.set(Timer.DECIDE, trusted_s)]
        if decision is not None and _is_timed(decision, snapshot) and now > self._read_at_s:
            return self._read(now)
        if decision is not None:
            return self._call(self._commit(snapshot, decision, now_ms))
        return self._without_commit(now, snapshot, liveness)

    def _without_commit(self, now: float, snapshot: Snapshot, liveness: Liveness) -> list[Effect]:
        """Do the work that is due while no decision changes the cluster record."""
        now_ms, attendance = self.store_now_ms(now), self.attendance
        if not attendance.is_calling:
            self.must_hand_over = should_hand_over(snapshot, now_ms, liveness)
            self.successor = successor_for_jobs(snapshot, now_ms, liveness)  # mutant: R72 successor
            slot = slot_request(snapshot, now_ms, self._own_slots, liveness)
            if slot is not None and now >= self._slots_not_before_s:
                # mutant: R56
                if isinstance(slot, TakeSlot) and attendance.needs_call(now, snapshot):
                    return self._read(now, calls_roll=True)
                return self._call(replace(slot, token=self._token, epoch=self.epoch))
        exclusion = next_exclusion(snapshot, now_ms, self._since_ms)
        if exclusion is not None:
            return self._call(replace(exclusion, token=self._token, epoch=self.epoch))
        if now >= self._read_due_s:
            # A rollout should not wait for the regular check-in of a member that gossip suspects.
            has_doubts = has_rollout(snapshot) and bool(liveness.names(Verdict.SUSPECTED))
            return self._read(now, calls_roll=has_doubts and attendance.needs_call(now, snapshot))
        hooks = self.hooks.reconcile(snapshot, now_ms, self.epoch, self._token)
        return hooks + self._wait(now, snapshot)

    def _apply_acknowledgements(self, snapshot: Snapshot) -> None:
        """Note in the master's snapshot which members know that the acting version will rise.

        Members send these acknowledgements directly to the master, so the store does not have them.
        The master keeps them and applies them again to each snapshot that it reads. It drops only
        acknowledgements of earlier rises. Those of a rise that the snapshot does not show yet are
        kept, because they can arrive before the store's reply to the master's announcement.
        """
        record = snapshot.record
        if record is not None and self.acknowledged:
            oldest = record.floor_revision if record.is_raising else record.floor_revision + 1
            floor = (record.epoch, oldest)
            newest = [
                message
                for message in self.acknowledged
                if (message.epoch, message.floor_revision) >= floor
            ]
            self.acknowledged = tuple(newest)
            self.snapshot = with_acknowledgements(snapshot, self.acknowledged)

    def _read(self, now: float, *, calls_roll: bool = False) -> list[Effect]:
        """Request a new snapshot of the store for the master.

        Without a subscription to the store's broadcasts, the master polls. The request is then
        postponed if the last one was only a moment ago.
        """
        if not self._subscribed and now < self._poll_not_before_s:
            return [self.timers.set(Timer.DECIDE, self._poll_not_before_s)]
        self._stale, self._poll_not_before_s, self.changes = False, now + _PAUSE_S, ()
        return self._call(ReadSnapshot(calls_roll))

    def _wait(self, now: float, snapshot: Snapshot) -> list[Effect]:
        """Do the master's background work, or set a timer, when no decision is possible now.

        The background work is to check whether all shared data is converted, or to move data to new
        partitions, if either is due. The timer is for polling the store for changes that are not
        broadcast, or for the next deadline.
        """
        if is_data_pending(snapshot):
            request = self.conversion.next_request(
                snapshot, self.store_now_ms(now), self.epoch, self._token
            )
            if request is not None:
                return self._call(request)
            self._stale = True
            return [self.timers.set(Timer.DECIDE, now + POLL_S)]
        is_moving = snapshot.record is not None and snapshot.record.is_moving
        if is_moving and snapshot.unmoved is not None:
            return self._move_documents(now, snapshot)
        if not self._subscribed or snapshot.missing_partitions or is_moving:
            self._stale = True
            return [self.timers.set(Timer.DECIDE, max(self._poll_not_before_s, now + POLL_S))]
        self._awaited = awaited_members(snapshot)
        return self._set_wakeup(now, snapshot)

    def _move_documents(self, now: float, snapshot: Snapshot) -> list[Effect]:
        if now < self.moving.not_before_s:
            return [self.timers.set(Timer.DECIDE, self.moving.not_before_s)]
        request = self.moving.next_request(now, snapshot)
        assert request is not None, "the move is complete"
        return self._call(request)

    def _set_wakeup(self, now: float, snapshot: Snapshot) -> list[Effect]:
        now_ms, wakeups = self.store_now_ms(now), [self._read_due_s]
        deadline_ms = next_deadline_ms(snapshot, now_ms, self._since_ms)
        if deadline_ms is not None:
            wakeups.append(now + (deadline_ms - now_ms) / 1000 + 0.001)
        if slot_request(snapshot, now_ms, self._own_slots):  # refused, or held by reachability
            wakeups.append(max(self._slots_not_before_s, now + _REACHABILITY_POLL_S))
        return [self.timers.set(Timer.DECIDE, min(wakeups))] if min(wakeups) < inf else []

    def _knowledge(self, snapshot: Snapshot) -> MasterKnowledge:
        return MasterKnowledge(
            self._durable,
            bool(due_hooks(snapshot)),
            self.hooks.finished,
            data_read=self.conversion.has_current_counters(snapshot),
            audited=self.conversion.scanned_collections(snapshot),
            data_durable=self.conversion.is_durable(snapshot),
            moved=self.moving.is_complete(snapshot),
            since_ms=self._since_ms,
        )

    def _commit(self, snapshot: Snapshot, decision: Decision, now_ms: int) -> Commit:
        assert snapshot.record is not None
        self.conversion.commit_begins(snapshot, proves_data=decision.proves_data)
        partitions = snapshot.partitions if decision.needs_partitions else ()
        return Commit(
            token=self._token,
            epoch=self.epoch,
            revision=snapshot.record.revision,
            members_revision=snapshot.members_revision,
            record=decision.record,
            kind=str(decision.kind),
            inputs=decision.inputs,
            repair=decision.kind is DecisionKind.VERIFIED,
            partitions=partitions,
            is_routine=decision.is_routine,
            raise_ahead=raise_ahead(snapshot, decision, now_ms, self._knowledge(snapshot)),
        )

    def _call(self, request: Request) -> list[Effect]:
        self._pending = request
        self._calls += 1
        return [CallStore(Requester.MASTER, request, self._calls)]


def _commit_event(commit: Commit) -> Emit:
    return Emit(EventName.COMMITTED, commit.kind, commit_sentence(commit))


def _is_timed(decision: Decision, snapshot: Snapshot) -> bool:
    has_waited = decision.kind is DecisionKind.RAISED and witnesses_heard_at_ms(snapshot) > 0
    if decision.kind in (DecisionKind.FLOOR, DecisionKind.AWAITED):
        return bool(awaited_nodes(snapshot, snapshot.now_ms))  # by the clock at the last read
    return has_waited or decision.kind in _TIMED
