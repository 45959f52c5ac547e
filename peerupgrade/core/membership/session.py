"""A node's session with the store, from the first read to its last report.

Theory of operation: at most one request is under way. Which one is needed next is determined from
what the store knows (see `registration`); replies and broadcasts only update that knowledge. So a
lost reply, a restart and a store that lost data are all handled in the same way.

    read -> (init | attach) -> admit -> save -> switch -> drain -> report

A newer record is always applied in the same order, however it arrived: it is saved to disk (R11),
the application's callbacks run, operations of the previous version drain (R15), and the node
confirms. Only the beginning of a raise is acknowledged before it is saved; see `announcement`.
"""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass, field
from enum import StrEnum

from msgspec.structs import replace

from peerupgrade.core.membership.announcement import (
    NO_ANNOUNCEMENT,
    Announcement,
    only_announces_raise,
)
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.lease import Lease
from peerupgrade.core.membership.persistence import Persistence
from peerupgrade.core.membership.record_events import record_events
from peerupgrade.core.membership.registration import (
    NodeFacts,
    Registration,
    Stray,
    Wait,
)
from peerupgrade.core.membership.reports import reported_health
from peerupgrade.core.membership.switching import (
    OperatingState,
    incompatibility,
    may_run_unconfirmed,
    owed_switch,
    reason_to_stop,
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
from peerupgrade.core.messages.inputs import DetailsChanged, InstalledChanged
from peerupgrade.core.messages.replies import (
    Admitted,
    Attached,
    Conflict,
    Done,
    Failed,
    NotMember,
    Refused,
    Reply,
    Unverified,
    View,
)
from peerupgrade.core.messages.requests import (
    Admit,
    Attach,
    Leave,
    Origin,
    ReadRecord,
    Report,
    Request,
)
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.chance import Rng
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import CONTRACTED, STILL_RUNNING, Health, MembershipState
from peerupgrade.core.model.record import ClusterRecord, is_newer, is_same_and_newer
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.versions import Behaviour, Version, same_text
from peerupgrade.core.refusals import VERSION_RULES, replaced_message, version_message

_RETRY_S = (0.1, 2.0)
_POLL_S = 0.5
DRAINED = "drained for its upgrade"
_UNCONFIRMED = (
    "the store has not confirmed it since its start; its program runs, because it was a member with"
    " this release when it was last confirmed"
)
_FROM_PEER = "the store has not confirmed it since its start; a peer has told it the version"
_OF_A_LOST_RECORD = (Rule.OTHER_GENERATION, Rule.LEFT_BEHIND)
_NOT_OF_THIS_STORE = (Rule.OTHER_GENERATION, Rule.OTHER_SCHEME, Rule.NAME_TAKEN)


class NodeState(StrEnum):
    """What a node is doing."""

    STARTING = "starting"
    STANDBY = "standby"
    OPERATING = "operating"
    SUSPENDED = "suspended"
    REFUSED = "refused"
    EXCLUDED = "excluded"
    AWAY = "away"
    STOPPED = "stopped"


@dataclass(slots=True)
class Membership:
    """The session with the store. Other machines may read its public attributes, not write them."""

    config: NodeConfig
    disk: Persistence
    rng: Rng
    timers: Timers
    state: NodeState = NodeState.STARTING
    reason: str = "it has not been admitted yet"
    rule: str = ""  # by which the store does not let it operate
    refusal: Refused | None = None
    view: View | None = None
    failure: str = ""  # of a callback or of the disk
    contracted: str = ""  # the revision that has removed something from a database too early
    health: Health | None = None  # of this node's program; None: it is not monitored
    preparation: TurnProgress | None = None  # the latest of this start, for a rollout
    epoch_seen: int = 0  # the highest epoch that this node knows
    store_failure: str = ""  # why the last request failed
    store_failed_s: float | None = None  # since when requests have failed
    now_s: float = 0.0  # of the input being handled
    state_since_s: float = 0.0
    lease: Lease = field(init=False)
    switch: OperatingState = field(default_factory=OperatingState)
    registration: Registration = field(default_factory=Registration)
    announcement: Announcement = NO_ANNOUNCEMENT
    peer_record: ClusterRecord | None = None  # by gossip, before an ephemeral node was admitted
    _stale: bool = True  # whether `view` must be read again
    _calls: int = 0
    _pending: Request | None = None
    _retries: int = 0
    _stop: bool | None = None  # while stopping: whether to leave the cluster

    def __post_init__(self) -> None:
        self.lease = Lease(self.config.lease_s, self.timers)

    def clone(self, rng: Rng, timers: Timers) -> Membership:
        """Return a copy that continues independently."""
        clone = copy(self)
        clone.rng, clone.timers = rng, timers
        clone.lease, clone.switch, clone.disk = (
            copy(self.lease),
            copy(self.switch),
            copy(self.disk),
        )
        clone.registration = copy(self.registration)
        clone.lease.timers = clone.disk.timers = timers
        clone.disk.rng = rng
        return clone

    # --- state for other machines -----------------------------------------------------------------

    @property
    def persisted_state(self) -> PersistedState:
        """The state that is on disk."""
        return self.disk.saved

    @property
    def operating(self) -> Version | None:
        """The version that this node operates at; None while it does not operate."""
        return self.switch.version

    @property
    def provisional(self) -> Version | None:
        """The version whose provisional behaviour is on as well, during a probation."""
        return self.switch.provisional

    @property
    def registered(self) -> bool:
        """True while the store has this process as a member."""
        return self.registration.registered and self._stop is None

    @property
    def member_state(self) -> MembershipState:
        """The membership state by the store's last reply and this node's own decisions."""
        return self.registration.member_state

    @property
    def saving(self) -> bool:
        """True while state is being written to disk."""
        return self.disk.wanted is not None

    @property
    def is_in_upgrade(self) -> bool:
        """True during the steps of the node's upgrade in which it must not serve (R26)."""
        progress = self.disk.newest.turn_progress
        return progress is not None and progress.is_out_of_service

    @property
    def is_out_of_service(self) -> bool:
        """True once the node does not operate and the store has recorded that (R26)."""
        reported = self.registration.reported.membership is MembershipState.AWAY
        return (
            reported
            and self.registration.member_state is MembershipState.AWAY
            and self.operating is None
        )

    @property
    def _may_run_unconfirmed(self) -> bool:
        if self.state is not NodeState.STARTING:
            return False
        if self.peer_record is not None:
            return not incompatibility(self.config, self.peer_record)
        return may_run_unconfirmed(self.config, self.persisted_state, self.newest_record)

    @property
    def is_unconfirmed(self) -> bool:
        """True while the program runs beside a node that no store has confirmed since its start."""
        return self.switch.last is not None and self._may_run_unconfirmed

    @property
    def is_program_kept(self) -> bool:
        """True while the program may go on during the node's upgrade (R42).

        No raise passes a member that is away, but one may have begun before. A task, such as a
        reboot, needs the program to have ended.
        """
        progress, known = self.disk.newest.turn_progress, self.persisted_state.record
        is_told = self.switch.switching is None and not self.switch.failures
        if self.state is not NodeState.AWAY or not self.is_in_upgrade or not is_told:
            return False
        if progress is None or progress.task not in ("", TurnStep.RESTART):
            return False
        newest = self.newest_record
        if known is None or newest is None:
            return False
        if self.switch.has_operated:  # the raise that the program was told of
            return newest.raised_revision == self.switch.raised_revision  # mutant: R42
        return known.acting == newest.acting  # an earlier agent has told it, and this one checks

    @property
    def is_patient(self) -> bool:
        """True if the node waits for its store however long that takes, because a program runs."""
        starting = self.state is NodeState.STARTING
        may_serve = self.config.ephemeral and self.store_failed_s is not None
        return not starting or self.config.continues or may_serve or self._may_run_unconfirmed

    @property
    def _confirmed_release(self) -> Version | None:
        """The installed version to persist as that of a member; None: the store must decide."""
        known, registration = self.disk.newest.confirmed, self.registration
        if self.state is NodeState.STARTING or not self.config.may_start_unconfirmed:
            return known
        if self._stop or not registration.registered:  # mutant: R20 left
            return None
        if registration.member_state is MembershipState.STANDBY:
            return None
        settled = self.operating is not None and not registration.admit_again
        return self.config.installed if settled else known

    @property
    def incarnation(self) -> int:
        """The incarnation on disk."""
        return self.persisted_state.incarnation

    @property
    def newest_incarnation(self) -> int:
        """The newest incarnation, possibly not on disk yet. Other nodes know this start by it."""
        return self.disk.newest.incarnation

    @property
    def record(self) -> ClusterRecord | None:
        """The record on disk, or else the one read from the store."""
        return self.persisted_state.record or (self.view.record if self.view else None)

    @property
    def newest_record(self) -> ClusterRecord | None:
        """The newest known record, including one that this node may not apply."""
        known, view = self.record, self.view
        if view is None or view.record is None or not view.verified or known is None:
            return known
        return view.record if is_same_and_newer(view.record, known) else known

    @property
    def record_for_gossip(self) -> ClusterRecord | None:
        """The record with which gossip compares those of others; None: it can bring none yet.

        A member that does not serve saves no record, but its operators want to see the newest.
        """
        if self.registration.member_state is MembershipState.SERVING:
            return self.persisted_state.record
        record = self.newest_record
        return record if record is not None and self.accepts_record(record) else None

    @property
    def origin(self) -> Origin | None:
        """The origin of this node's writes to shared data (R8); None while it may not write."""
        record, operating = self.persisted_state.record, self.operating
        if not self.registration.registered or operating is None or record is None:
            return None
        # During a switch the node still writes under its previous version, which the store refuses.
        switching = record.acting != operating
        return Origin(
            self.config.id,
            self.incarnation,
            record.generation,
            self.switch.raised_revision if switching else record.raised_revision,
        )

    def accepts_record(self, record: ClusterRecord) -> bool:
        """True if the record belongs to the store that admitted this node (R24)."""
        known = self.record
        return (
            bool(record.identity)
            and record.verification == self.registration.confirmed
            and known is not None
            and record.generation == known.generation
        )

    # --- inputs -----------------------------------------------------------------------------------

    def start(self) -> list[Effect]:
        """Draw the token of this start. It is saved before any request contains it."""
        self.state_since_s = self.now_s
        if self.config.ephemeral:
            self.lease.expect_return(self.now_s)
        if (
            self.persisted_state.token
            and self.persisted_state.admitted_token != self.persisted_state.token
        ):
            return self.disk.save(self.persisted_state)
        return self.disk.begin_new_start(self.persisted_state.confirmed)

    def subscribed(self, now: float) -> list[Effect]:
        """Read the store, because broadcasts may have been missed before the subscription."""
        self._stale = self.registration.renew = True
        self._retries = 0
        return self.request_next(now)

    def receive_record(self, now: float, record: ClusterRecord) -> list[Effect]:
        """Apply a record that was broadcast; read the store if the record is not from there."""
        if not self.accepts_record(record):
            self._stale = True
            return self.request_next(now)
        if self.view is None or self.view.record is None or is_newer(record, self.view.record):
            self.view = View(record, record.identity)
        effects = self._suspend_if_left_behind() + self._save_record(record)
        if self.announcement.is_of(record):
            return effects  # the store need not learn of it
        return effects + self.request_next(now)

    def receive_peer_record(self, record: ClusterRecord) -> list[Effect]:
        """Learn the acting version from another node, because the store does not answer (R53)."""
        known = self.peer_record
        if record.acting is None or (known is not None and not is_same_and_newer(record, known)):
            return []
        self.peer_record = record
        return self._prepare_unconfirmed()

    def receive_exclusion(self, node_id: str, incarnation: int) -> list[Effect]:
        """Suspend the node if it was excluded. Its incarnation never operates again (S8)."""
        if (
            node_id != self.config.id
            or incarnation != self.newest_incarnation
            or not self.registration.registered
        ):
            return []
        self.registration.registered = False
        effects = self._excluded("it was excluded; start it again")
        return effects + self.request_next(self.now_s)

    def receive_replacement(self, now: float, node_id: str, incarnation: int) -> list[Effect]:
        """Ask the store whether another process has taken this node's place."""
        me = (self.config.id, self.newest_incarnation)
        return (
            self.renew_lease(now)
            if self.registration.registered and me == (node_id, incarnation)
            else []
        )

    def read_again(self, now: float) -> list[Effect]:
        """Read the store, because it may have lost writes, or a broadcast was missed."""
        self._stale = True
        return self.request_next(now)

    def installed_changed(self, now: float, found: InstalledChanged) -> list[Effect]:
        """Request admission with the new versions; suspend the node first if it may not go on."""
        installed, lowest, before = found.installed, found.lowest, self.config
        scheme = found.scheme or before.scheme
        self.config = replace(before, installed=installed, lowest=lowest, scheme=scheme)
        if self.config == before and same_text(installed, before.installed):  # mutant: R35b
            return []
        if self.registration.member_state is MembershipState.AWAY:
            return self.request_next(now)  # R31: report them; R26: it is admitted when it returns
        self.registration.request_admission()
        if self.state is NodeState.REFUSED:
            self.state, self.refusal = NodeState.SUSPENDED, None
        operates = bool(self.operating or self.switch.switching)
        reason = reason_to_stop(
            self.config,
            self.persisted_state.record,
            operates=operates,
            supports_less=lowest > before.lowest,
        )
        if not reason:
            return self.request_next(now)
        # mutant: R20e
        self.switch.switching = None  # its callbacks belong to the previous software
        return self._suspend(NodeState.SUSPENDED, reason) + self.request_next(now)

    def details_changed(self, now: float, found: DetailsChanged) -> list[Effect]:
        """Have the store show another address or other labels of this node."""
        config = self.config
        address = config.address if found.address is None else found.address
        labels = config.labels if found.labels is None else found.labels
        if (address, labels) == (config.address, config.labels):
            return []
        self.config = replace(config, address=address, labels=labels)
        registration = self.registration
        # R26: a member that is away is admitted, and so shows the details, when it returns.
        if registration.registered and registration.member_state is not MembershipState.AWAY:
            registration.request_admission()
        return self.request_next(now)

    def set_away(
        self, now: float, away: bool, reason: str = "taken out of service"
    ) -> list[Effect]:
        """Go out of service while software is replaced, or return (R26)."""
        registration, state = self.registration, self.registration.member_state
        is_standby = registration.registered and state is MembershipState.STANDBY  # mutant: R31l
        if away and (is_standby or state is MembershipState.SERVING):
            registration.member_state = MembershipState.AWAY
            return self._suspend(NodeState.AWAY, reason) + self.request_next(now)
        if not away and state is MembershipState.AWAY:
            registration.request_admission()
            return self.request_next(now)
        return []

    def stop(self, now: float, leave: bool) -> list[Effect]:
        """Stop the node: leave the cluster, or stay registered as away.

        During its own upgrade a node never leaves, because the rollout would end without it.
        """
        if self._stop is not None:
            return []
        progress = self.disk.newest.turn_progress
        in_turn = progress is not None and not progress.is_over
        self._stop = leave and not in_turn  # mutant: R26w
        effects = self._suspend(NodeState.STOPPED, "it is stopping")
        if not self.registration.registered:
            return [*effects, Stopped()]
        return effects + self.request_next(now)

    def renew_lease(self, now: float) -> list[Effect]:
        """Confirm the membership with a report."""
        self.registration.renew = True
        return self.request_next(now)

    def check_lease(self, now: float) -> list[Effect]:
        """Suspend the node once its lease has lapsed (R6)."""
        if not self.registration.registered or not self.lease.has_lapsed(now):  # mutant: R6
            return []
        return self._start_over("its lease lapsed before the store confirmed it")

    # --- the next request -------------------------------------------------------------------------

    def request_next(self, now: float) -> list[Effect]:
        """Send the missing request, if there is one and none is under way."""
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
            return []  # until the disk is writable: else its next start could take it for a member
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
            self.failure or self.switch.running or self.contracted,
            reported_health(self.config, self.health, self.view.record if self.view else None),
            self.preparation,
            self.epoch_seen,
            self.switch,
            self.now_s,
        )

    @property
    def _is_draining(self) -> bool:
        """True while operations may still run that the record on disk no longer allows."""
        record = self.persisted_state.record
        probation = record.probation if record is not None else None
        may_be_on = (None, probation.version if probation is not None else None)
        if owed_switch(self.switch, self.disk.newest) is not None:
            return True
        return self.switch.draining or self.provisional not in may_be_on  # mutant: R37 disk

    # --- replies ----------------------------------------------------------------------------------

    def replied(self, now: float, call: int, reply: Reply, asked_s: float) -> list[Effect]:
        """Handle the reply to the pending request, or its failure."""
        if call != self._calls or self._pending is None:
            return []
        request, self._pending = self._pending, None
        if isinstance(reply, Failed):
            return self._store_failed(now, reply)
        self._retries, self.store_failure, self.store_failed_s = 0, "", None
        if self._stop is not None:
            return self._last_request_replied(now, request)
        self._update_view(reply)
        left_behind = self._suspend_if_left_behind()
        match reply:
            case Admitted():
                effects = self._admitted(request, reply, asked_s)
            case Attached():
                effects = self._attached(request, reply, asked_s)
            case Done():
                effects = self._report_done(request, reply, asked_s)
            case Refused():
                effects = self._refused(request, reply)
            case NotMember():
                effects = self._not_member(reply)
            case _:
                effects = []
        effects += self.save_known_record()
        if self.view is not None and self.view.verified:
            effects += self._adopt_acting_version()
        lease = self.lease.set_timers(now) if self.registration.registered else []
        return left_behind + effects + lease + self.request_next(now)

    def _update_view(self, reply: Reply) -> None:
        """Update the view; every reply contains the current record."""
        match reply:
            case View():
                self.view, self._stale = reply, False
            case (
                Admitted()
                | Attached()
                | Done()
                | Refused()
                | NotMember()
                | Unverified()
                | Conflict()
            ):
                self.view, self._stale = reply.view, False
            case _:
                pass

    def _suspend_if_left_behind(self) -> list[Effect]:
        """Suspend the node if the cluster has settled at a newer version without it.

        That happens if the store lost the registration while the node was unable to attach (R17).
        """
        record = self.view.record if self.view else None
        operating = self.operating
        if record is None or record.data is None or operating is None or record.data <= operating:
            return []
        if (  # mutant: R17d
            self.persisted_state.record is not None
            and record.acting_order < self.persisted_state.record.acting_order
        ):
            return []  # the store has lost a downgrade, which this node restores
        self.registration.end()
        reason = f"the cluster settled at {record.data} without it"
        return self._suspend(NodeState.SUSPENDED, reason)

    def _store_failed(self, now: float, failed: Failed) -> list[Effect]:
        self.store_failure = str(failed)
        self._stale = True
        if self.store_failed_s is None:
            self.store_failed_s = now
        self._retries += 1
        low, high = _RETRY_S
        wait_s = min(high, low * 2 ** min(self._retries, 10)) * self.rng.uniform(0.5, 1.0)
        retry = self.timers.set(Timer.RETRY_STORE, now + wait_s)
        return [retry, *self._prepare_unconfirmed()]

    def _last_request_replied(self, now: float, request: Request) -> list[Effect]:
        away = isinstance(request, Report) and request.membership is MembershipState.AWAY
        if isinstance(request, Leave) or (away and not self._stop):
            self.registration.registered = False
            return [Stopped()]
        return self.request_next(now)  # the reply belongs to an earlier request

    def _admitted(self, request: Request, reply: Admitted, asked_s: float) -> list[Effect]:
        record, disk = reply.view.record, self.disk
        assert record is not None
        assert isinstance(request, Admit)
        if request.token != disk.newest.token:
            return disk.adopt_token(request.token)
        in_upgrade = self.is_in_upgrade
        is_new = self.registration.admitted(
            request, reply, self.config, self.incarnation, in_upgrade=in_upgrade
        )
        self.lease.renew(asked_s)
        serves = reply.membership is MembershipState.SERVING
        effects = [] if serves else self._enter_standby(reply.rule, record)
        if in_upgrade:
            effects = self._suspend(NodeState.AWAY, DRAINED)
        if not is_new:
            return effects
        if self.state is NodeState.STARTING:  # these callbacks ran for an unconfirmed program
            self.switch.switching = None
        effects.append(
            Emit(EventName.ADMITTED, f"incarnation {reply.incarnation}, {reply.membership}")
        )
        confirmed = request.installed if serves and self.config.may_start_unconfirmed else None
        state = self._with_admission(reply.incarnation, request.token)
        state = replace(state, confirmed=confirmed)
        return effects + disk.save(self._with_record(state, record))

    def _enter_standby(self, rule: str, record: ClusterRecord) -> list[Effect]:
        """Suspend the node on standby, and report the reason once."""
        announced = self.state is NodeState.STANDBY and self.rule == rule
        effects = self._suspend(NodeState.STANDBY, rule_text(rule), rule)
        if rule not in VERSION_RULES or announced:
            return effects
        config = self.config
        why, remedy = version_message(
            rule, record, config.id, config.installed, config.lowest, "does not operate"
        )
        return [*effects, Emit(EventName.ON_STANDBY, f"{why}; {remedy}")]

    def _attached(self, request: Request, reply: Attached, asked_s: float) -> list[Effect]:
        assert isinstance(request, Attach)
        member, disk = request.member, self.disk
        if not reply.view.verified and member.token != disk.newest.token:
            return disk.adopt_token(member.token)
        if not self.registration.attached(member, reply.view):
            return []
        self.lease.renew(asked_s)
        attached = Emit(EventName.ATTACHED, "the store may have lost writes")
        state = self._with_admission(reply.incarnation, member.token)
        return [attached] if state == disk.saved else [attached, *disk.save(state)]

    def _report_done(self, request: Request, reply: Done, asked_s: float) -> list[Effect]:
        if isinstance(request, Report) and self.registration.registered:
            self.registration.report_accepted(request, reply.view)
            self.lease.renew(asked_s)
        return []

    def _refused(self, request: Request, reply: Refused) -> list[Effect]:
        self.refusal = reply
        self.registration.refused(request, reply.view, self.config)
        if reply.rule == Rule.EXCLUDED:
            if not self.registration.registered and self.operating is None:
                self.registration.end()  # the refusal is about an earlier start
                return self.disk.begin_new_start()
            self.registration.registered = False
            return self._excluded("it was excluded; start it again")
        if reply.rule in _OF_A_LOST_RECORD and self.config.ephemeral:
            return self._forget_record(reply.view)
        if reply.rule in _NOT_OF_THIS_STORE:
            self.registration.registered = False  # R24: it is not a member of this store
        # A node that has operated waits for admission. Any other node ends with an error.
        patient = self.switch.has_operated or self.registration.admit_again
        patient |= self.config.ephemeral and self.config.has_own_program  # it may serve already
        state = NodeState.SUSPENDED if patient else NodeState.REFUSED
        announced = self.rule == reply.rule
        effects = self._suspend(state, rule_text(reply.rule), reply.rule)
        if reply.rule != Rule.NAME_TAKEN or not patient or announced:
            return effects
        config = self.config
        why, remedy = replaced_message(config.id, config.address, reply.other)
        return [*effects, Emit(EventName.SUPERSEDED, f"{why}; {remedy}")]

    def _not_member(self, reply: NotMember) -> list[Effect]:
        if not self.registration.registered:
            # mutant: R9c
            return []  # requested before the lease lapsed; a new admission follows anyway
        self.registration.end()
        tombstone = reply.tombstone
        if tombstone is not None and tombstone.incarnation == self.incarnation:
            return self._excluded(f"excluded by {tombstone.by}: {tombstone.reason}")
        return self._suspend(NodeState.SUSPENDED, "its registration is gone from the store")

    def _excluded(self, reason: str) -> list[Effect]:
        """End this incarnation. No operator restarts an ephemeral node, so it begins a new one."""
        if not self.config.ephemeral or self._stop is not None:
            return self._suspend(NodeState.EXCLUDED, reason)
        return self._start_over("it was excluded, and joins as a new incarnation")

    def _start_over(self, reason: str) -> list[Effect]:
        """Give the registration up, and request a new one."""
        self.registration.end()
        if self.store_failed_s is None:
            self.lease.expect_return(self.now_s)
        return self._suspend(NodeState.SUSPENDED, reason) + self.disk.begin_new_start()

    def _forget_record(self, view: View) -> list[Effect]:
        """Let an ephemeral node join a cluster that has gone on without its record."""
        known, stored = self.persisted_state.record, view.record
        effects: list[Effect] = []
        if known and stored and known.acting and stored.acting and stored.acting < known.acting:
            effects.append(Emit(EventName.FELL, f"from {known.acting} to {stored.acting}"))
        self.registration.end()
        effects += self._suspend(NodeState.SUSPENDED, "the store has lost the record that it knows")
        return effects + self.disk.forget_record()

    # --- state on disk ----------------------------------------------------------------------------

    def save_turn_progress(self, progress: TurnProgress) -> list[Effect]:
        """Save the progress of this node's upgrade. It takes effect once it is on disk."""
        return self.disk.save(replace(self.disk.newest, turn_progress=progress))

    def saved(self, now: float, state: PersistedState) -> list[Effect]:
        """Continue with a state that is now on disk."""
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
        """Report a disk failure and schedule another attempt."""
        self.failure = f"cannot save its state to disk: {error}"
        retry = self.disk.retry_later(now)
        return [Emit(EventName.DISK_FAILED, error), retry, *self.request_next(now)]

    def save_known_record(self) -> list[Effect]:
        """Save the record that the store has, unless that has been done."""
        view = self.view
        known = view.record if view is not None and view.verified else None
        return self._save_record(known) if known is not None else []

    def _save_record(self, record: ClusterRecord) -> list[Effect]:
        """Save a record if it is newer; it is applied afterwards."""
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
        return self.disk.save(state)  # mutant: R11

    def _acknowledge(self, record: ClusterRecord) -> Effect:
        """Tell the master that this member knows the floor of a raise (R19)."""
        floor = (record.epoch, record.floor_revision)
        return SendToMaster(FloorAcknowledged(self.config.id, self.incarnation, *floor))

    def _with_admission(self, incarnation: int, token: str) -> PersistedState:
        """Return the newest state with the admission by this store."""
        store = self.config.store
        return replace(self.disk.newest, incarnation=incarnation, admitted_token=token, store=store)

    def _with_record(self, state: PersistedState, record: ClusterRecord) -> PersistedState:
        """Return the state with the record, if that is newer and lowers nothing (R10)."""
        if (
            not self.registration.registered
            or self.registration.member_state is not MembershipState.SERVING
        ):
            return state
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
        """Switch to the acting version of the record on disk, if the node may operate at it."""
        record = self.persisted_state.record
        if not self._may_operate or record is None or record.acting is None:  # mutant: R20
            return []
        if self.switch.switching is not None or self.saving:
            return []
        if self.registration.admit_again and self.operating is None:  # mutant: R20f
            return []  # R20: it must be admitted first
        reason = incompatibility(self.config, record)
        if reason:
            return self._suspend(NodeState.SUSPENDED, reason)
        owed_from = owed_switch(self.switch, self.persisted_state)
        if self.operating != record.acting or owed_from is not None:
            return [self.switch.begin_switch(self.now_s, record.acting, owed_from)]
        probation = record.probation
        return self.switch.behave(probation.version if probation is not None else None)

    def _prepare_unconfirmed(self) -> list[Effect]:
        """Run the callbacks for the last known version, if the program may run unconfirmed."""
        record, last = self.persisted_state.record or self.peer_record, self.switch.last
        if self.store_failed_s is None or self.switch.switching is not None:
            return []
        if not self._may_run_unconfirmed or record is None or record.acting is None:
            return []
        if last is not None and last.version == record.acting:
            return []
        return [self.switch.begin_switch(self.now_s, record.acting)]

    def switched(self, now: float, attempt: int) -> list[Effect]:
        """Operate at the new version, because all callbacks have succeeded."""
        if not self.switch.is_current(attempt):
            return []
        version, self.failure = self.switch.end_switch(), ""
        if self._may_run_unconfirmed and not self.registration.registered:
            self.switch.last = Behaviour(version)
            self.reason = _UNCONFIRMED if self.peer_record is None else _FROM_PEER
            return [Emit(EventName.UNCONFIRMED, self.reason)]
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
        """Keep the previous version, report the failure and schedule another attempt."""
        if not self.switch.is_current(attempt):
            return []
        self.failure, record = error, self.persisted_state.record
        is_outdated = record is not None and record.acting != self.switch.switching
        pause_s = self.switch.fail_switch()
        retry = self.timers.set(Timer.RETRY_SWITCH, now + (0.0 if is_outdated else pause_s))
        return [retry, Emit(EventName.CALLBACK_FAILED, error), *self.request_next(now)]

    def retry_switch(self, now: float) -> list[Effect]:
        """Repeat a failed save or switch."""
        if self.disk.wanted is not None:
            return [Persist(self.disk.wanted)]
        return self._prepare_unconfirmed() + self._adopt_acting_version() + self.request_next(now)

    def drained(self, now: float, attempt: int) -> list[Effect]:
        """Confirm the new version, because all operations of the previous one have ended (R15)."""
        return self.request_next(now) if self.switch.end_drain(attempt) else []

    def still_running(self, now: float, attempt: int, operation: str) -> list[Effect]:
        """Report the operation that keeps this node from confirming the new version."""
        if attempt != self.switch.attempt or not self.switch.draining:
            return []
        self.switch.running = STILL_RUNNING + operation
        return self.request_next(now)

    def contracted_early(self, now: float, revision: str) -> list[Effect]:
        """Report that a database lacks what the acting version needs."""
        self.contracted = revision and CONTRACTED + revision
        return self.request_next(now)

    def _suspend(self, state: NodeState, reason: str, rule: str = "") -> list[Effect]:
        if state is not self.state:
            self.state_since_s = self.now_s
        self.state, self.reason, self.rule = state, reason, rule
        return self.switch.stop(reason)
