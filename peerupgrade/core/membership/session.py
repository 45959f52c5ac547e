"""A node's session with the store, from the first read to its last report.

Theory of operation: at most one request is under way. Which one is needed next is determined from
what the store knows (see `registration`); replies and broadcasts only update that knowledge. So a
lost reply, a restart and a store that lost data are all handled in the same way.

    read -> (init | attach) -> admit -> save -> switch -> drain -> report

To "attach" is to send the state on the node's disk to a store that may have lost writes. This
module handles the inputs and replies. What they change is in `knowledge`, and what the node does
about it is in `following`.
"""

from __future__ import annotations

from copy import copy

from msgspec.structs import replace

from peerupgrade.core.membership.following import Following
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.membership.switching import (
    reason_to_stop,
)
from peerupgrade.core.messages.effects import (
    Effect,
    Emit,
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
    Report,
    Request,
)
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.chance import Rng
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import ClusterRecord, is_newer, is_same_and_newer
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.schemes import are_compatible
from peerupgrade.core.model.versions import Version, same_text
from peerupgrade.core.refusals import VERSION_RULES, replaced_message, version_message

_RETRY_S = (0.1, 2.0)
DRAINED = "drained for its upgrade"
_OF_A_LOST_RECORD = (Rule.OTHER_GENERATION, Rule.LEFT_BEHIND)
_NOT_OF_THIS_STORE = (Rule.OTHER_GENERATION, Rule.OTHER_SCHEME, Rule.NAME_TAKEN)


class Membership(Following):
    """Keeps a node registered in the store, and its program at the acting version.

    It joins the cluster, renews the node's lease, reports the node's state, and stops the node from
    serving if its membership ends. Its methods handle events, such as a newly installed release or
    a reply of the store. They return what the node must do then, such as sending a request or
    saving its state.
    """

    __slots__ = ()

    def clone(self, rng: Rng, timers: Timers) -> Membership:
        """Return a copy of the node's membership state, so that a test can try other events on it.

        The copy uses the given `rng` and `timers`, and does not affect the original.
        """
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

    # --- inputs -----------------------------------------------------------------------------------

    def start(self) -> list[Effect]:
        """Begin the node's start by saving a random token, which identifies it to the store.

        If the disk has a token that the store never admitted, that token is used again.
        """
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
        """Read the store after subscribing to its broadcasts, in case earlier ones were missed."""
        self._stale = self.registration.renew = True
        self._retries = 0
        return self.request_next(now)

    def receive_record(
        self, now: float, record: ClusterRecord, *, by_gossip: bool = False
    ) -> list[Effect]:
        """Apply a cluster record that the store has broadcast, or another node has passed on.

        If the record may come from another store than the one that confirmed this node, for example
        after a failover, the node reads the store instead.
        """
        if not self.accepts_record(record):
            self._stale = True
            return self.request_next(now)
        if self.view is None or self.view.record is None or is_newer(record, self.view.record):
            self.view, self.is_hearsay = View(record, record.identity), by_gossip
            if by_gossip and record.rollout is not None and record.rollout.turn_of(self.config.id):
                self._stale = True  # only the store's word can take this node down (R57)
        elif not by_gossip and not is_newer(self.view.record, record):
            self.is_hearsay = False
        effects = self._suspend_if_left_behind() + self._save_record(record)
        if self.announcement.is_of(record):
            return effects  # the store need not learn of it
        return effects + self.request_next(now)

    def receive_peer_record(self, record: ClusterRecord) -> list[Effect]:
        """Learn the acting version from another node, because the store does not answer (R53).

        `record` is that node's cluster record. The program may then run at the acting version in
        that record before the store has admitted this node.
        """
        return self._prepare_unconfirmed() if self._keep_peer_record(record) else []

    def _keep_peer_record(self, record: ClusterRecord) -> bool:
        known = self.peer_record
        if record.acting is None or (known is not None and not is_same_and_newer(record, known)):
            return False
        self.peer_record = record
        return True

    def receive_exclusion(self, node_id: str, incarnation: int) -> list[Effect]:
        """Suspend this node if a broadcast says that it was excluded from the cluster.

        The broadcast names a member and the number of its registration (`incarnation`); both must
        be this node's. An excluded registration never operates again (S8).
        """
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
        """Handle a broadcast that a newer process has registered under a member's name.

        The broadcast names the member and the number of the replaced registration (`incarnation`).
        If both are this node's, the node sends the store a report, whose reply shows whether it was
        really replaced.
        """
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
        """Handle newly installed software: ask the store to admit the node with its versions.

        If the node must not operate with the new software before that admission, it is suspended
        first.
        """
        installed, lowest, before = found.installed, found.lowest, self.config
        scheme = found.scheme or before.scheme
        self.config = replace(before, installed=installed, lowest=lowest, scheme=scheme)
        if self.config == before and same_text(installed, before.installed):  # mutant: R35b
            return []
        if self.registration.member_state is MembershipState.AWAY:
            # The new versions are reported at once (R31), but admitted only when the node returns
            # (R26).
            return self.request_next(now)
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
        """Send a new address or new labels of this node to the store, if they have changed."""
        config = self.config
        address = config.address if found.address is None else found.address
        labels = config.labels if found.labels is None else found.labels
        gossip = config.gossip if found.gossip is None else found.gossip
        if (address, labels, gossip) == (config.address, config.labels, config.gossip):
            return []
        self.config = replace(config, address=address, labels=labels, gossip=gossip)
        registration = self.registration
        # R26: a member that is away is admitted, and so shows the details, when it returns.
        if registration.registered and registration.member_state is not MembershipState.AWAY:
            registration.request_admission()
        return self.request_next(now)

    def set_away(
        self, now: float, away: bool, reason: str = "taken out of service"
    ) -> list[Effect]:
        """Take the node out of service while its software is replaced, or let it return (R26)."""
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

        With `leave`, the node gives up its membership. A member that is away does not serve, but
        the cluster still waits for it. During its own upgrade a node never leaves, because the
        rollout would end without it.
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
        """Renew the node's lease, by sending the store a report even if nothing has changed."""
        self.registration.renew = True
        return self.request_next(now)

    def check_in(self, now: float) -> list[Effect]:
        """Show the store that this node is alive, by a report even if nothing has changed."""
        if not self.config.check_in_s or not self.registered:
            return []
        return self._postpone_check_in(now) + self.renew_lease(now)

    def _postpone_check_in(self, now: float) -> list[Effect]:
        interval_s = self.config.check_in_s
        return [self.timers.set(Timer.CHECK_IN, now + interval_s)] if interval_s else []

    def check_lease(self, now: float) -> list[Effect]:
        """Stop serving and ask to join again, if the node's lease has run out unrenewed (R6)."""
        if not self.registration.registered or not self.lease.has_lapsed(now):  # mutant: R6
            return []
        return self._start_over("its lease lapsed before the store confirmed it")

    # --- replies ----------------------------------------------------------------------------------

    def replied(self, now: float, call: int, reply: Reply, asked_s: float) -> list[Effect]:
        """Handle the store's reply to this node's pending request, or the request's failure.

        `call` is the number of the answered request; replies to earlier requests are ignored.
        `asked_s` is when the request was sent; a renewed lease counts from that time.
        """
        if call != self._calls or self._pending is None:
            return []
        request, self._pending = self._pending, None
        if isinstance(reply, Failed):
            # The report may have been a check-in, which nothing else would repeat.
            self.registration.renew |= isinstance(request, Report) and bool(self.config.check_in_s)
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
        if isinstance(reply, Admitted | Attached | Done):
            self.checked_in_s = now
            effects += self._postpone_check_in(now)
        effects += self.save_known_record()
        if self.view is not None and self.view.verified:
            effects += self._adopt_acting_version()
        elif self._is_told_before_verification and not self.failure:  # a timer repeats a failure
            effects += self._prepare_unconfirmed()
        lease = self.lease.set_timers(now) if self.registration.registered else []
        return left_behind + effects + lease + self.request_next(now)

    def _update_view(self, reply: Reply) -> None:
        """Remember the cluster record that came with a reply, as the latest state of the store."""
        match reply:
            case View():
                self.view, self._stale, self.is_hearsay = reply, False, False
            case (
                Admitted()
                | Attached()
                | Done()
                | Refused()
                | NotMember()
                | Unverified()
                | Conflict()
            ):
                self.view, self._stale, self.is_hearsay = reply.view, False, False
            case _:
                pass
        if self.config.is_worker and self.view is not None and not self.view.verified:
            self._take_readable_record()  # mutant: R53 unverified

    def _suspend_if_left_behind(self) -> list[Effect]:
        """Suspend the node if the cluster has finished an upgrade to a newer version without it.

        That happens if the store has lost the node's registration, and the node was cut off for too
        long to register again (R17).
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
        self._take_readable_record()  # mutant: R53 full
        return [retry, *self._prepare_unconfirmed()]

    def _take_readable_record(self) -> None:
        """Use the record of a store that can be read but admits nobody, as if a peer had sent it.

        That is so while the store is full, or is checked after a restart (R53).
        """
        record = self.view.record if self.view is not None else None
        is_starting = self.config.ephemeral and self.state is NodeState.STARTING
        if is_starting and record is not None and are_compatible(self.config.scheme, record.scheme):
            self._keep_peer_record(record)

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
        effects.append(_admission_event(reply, request.installed))
        confirmed = request.installed if serves and self.config.may_start_unconfirmed else None
        state = self._with_admission(reply.incarnation, request.token)
        state = replace(state, confirmed=confirmed)
        return effects + disk.save(self._with_record(state, record))

    def _enter_standby(self, rule: str, record: ClusterRecord) -> list[Effect]:
        """Stop operating, because the store has registered the node but does not let it serve.

        `rule` names the reason. If that concerns the node's versions, it is logged once.
        """
        announced = self.state is NodeState.STANDBY and self.rule == rule
        effects = self._suspend(NodeState.STANDBY, rule_text(rule), rule)
        if rule not in VERSION_RULES or announced:
            return effects
        config = self.config
        why, remedy = version_message(
            rule, record, config.id, config.installed, config.lowest, "does not operate"
        )
        return [*effects, Emit(EventName.ON_STANDBY, f"{why}; {remedy}", f"{why}. To do: {remedy}")]

    def _attached(self, request: Request, reply: Attached, asked_s: float) -> list[Effect]:
        assert isinstance(request, Attach)
        member, disk = request.member, self.disk
        if not reply.view.verified and member.token != disk.newest.token:
            return disk.adopt_token(member.token)
        if not self.registration.attached(member, reply.view):
            return []
        self.lease.renew(asked_s)
        attached = Emit(
            EventName.ATTACHED,
            "the store may have lost writes",
            "The store has restarted or changed, and may have lost writes, so this node has sent it"
            " the state that it had saved.",
        )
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
            # It is no member of this store, and must not follow its records (R24).
            self.registration.registered = False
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
        return [*effects, Emit(EventName.SUPERSEDED, f"{why}; {remedy}", f"{why}. To do: {remedy}")]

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
        """Stop serving, because this node was removed ("excluded") from the cluster.

        No operator restarts an ephemeral node, one in a container. So such a node joins again by
        itself, as if newly started.
        """
        if not self.config.ephemeral or self._stop is not None:
            return self._suspend(NodeState.EXCLUDED, reason)
        return self._start_over("it was excluded, and joins as a new incarnation")

    def _start_over(self, reason: str) -> list[Effect]:
        """Suspend the node, give up its registration, and join again as if newly started."""
        self.registration.end()
        if self.store_failed_s is None:
            self.lease.expect_return(self.now_s)
        return self._suspend(NodeState.SUSPENDED, reason) + self.disk.begin_new_start()

    def _forget_record(self, view: View) -> list[Effect]:
        """Drop the cluster record on this node's disk, and join the store's cluster afresh.

        An ephemeral node, one in a container, does so if the store has lost the record that the
        node had saved.
        """
        known, stored = self.persisted_state.record, view.record
        effects: list[Effect] = []
        if known and stored and known.acting and stored.acting and stored.acting < known.acting:
            fall = f"from {known.acting} to {stored.acting}"
            sentence = f"The acting version fell {fall}, because the store has lost writes."
            effects.append(Emit(EventName.FELL, fall, sentence))
        self.registration.end()
        effects += self._suspend(NodeState.SUSPENDED, "the store has lost the record that it knows")
        return effects + self.disk.forget_record()


def _admission_event(reply: Admitted, installed: Version) -> Emit:
    sentence = f"This node has joined the cluster with release {installed}."
    if reply.membership is MembershipState.STANDBY and reply.rule:
        sentence += f" It cannot serve yet, because {rule_text(reply.rule)}."
    detail = f"incarnation {reply.incarnation}, {reply.membership}"
    return Emit(EventName.ADMITTED, detail, sentence)
