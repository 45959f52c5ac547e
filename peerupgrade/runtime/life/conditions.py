"""Lets callers wait until a running node reaches a state, such as being admitted to its cluster."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.membership.serving import (
    is_barred_from_serving,
    is_returning,
    serving_behaviour,
)
from peerupgrade.core.messages.effects import Timer
from peerupgrade.core.messages.inputs import TimerFired
from peerupgrade.core.messages.replies import Refused, SnapshotRead
from peerupgrade.core.messages.requests import Origin, ReadSnapshot
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import NodeCore
from peerupgrade.core.raising.blockers import raise_holds
from peerupgrade.core.raising.expected_back import awaited_nodes
from peerupgrade.core.refusals import (
    may_be_foreign,
    other_store_error,
    refusal_error,
    version_message,
    with_rollback_hint,
)
from peerupgrade.errors import PeerUpgradeError, RefusedError, UnavailableError
from peerupgrade.runtime.driving.driver import Driver, Ports
from peerupgrade.runtime.driving.waiters import Waiters, finishes_within, is_answered_within
from peerupgrade.runtime.life.failed_start import (
    forming_warning,
    late_rollback,
    no_election,
    rollback_command,
    start_over_hint,
    stuck_verification,
)
from peerupgrade.runtime.life.wait_notice import PATIENCE_S, WaitNotice
from peerupgrade.runtime.program.gate_state import gate_state_of
from peerupgrade.settings import Settings

_log = logging.getLogger("peerupgrade")

_PEERS_S = 1.0  # how long to wait for other nodes to tell the acting version by gossip
# How long a write waits for the node to switch versions, and for the store to be verified.
_SWITCH_S, _VERIFY_S = 1.0, 10.0
_RAISE_S = 2.0


class NodeConditions:
    """Lets callers wait until a node reaches a state, such as being admitted to the cluster.

    If the node ends first, for example because the cluster refuses it, the wait raises that error.

    Attributes:
        is_stopping: Whether the node is being stopped on purpose, so that its end is not an error.
    """

    def __init__(
        self, core: NodeCore, driver: Driver, waiters: Waiters, ports: Ports, settings: Settings
    ) -> None:
        self._ports, self._cluster = ports, settings.cluster
        self._settings = settings
        self._advice = ""
        self._core = core
        self._driver = driver
        self._waiters = waiters
        self.is_stopping = False
        self._troubles = set[str]()  # that were logged since the node last operated
        self._notice = WaitNotice(core, settings.cluster)

    async def wait_operating(self, timeout_s: float | None, *, patient: bool) -> None:
        """Wait until the cluster has admitted the node, or its program may serve without that.

        Args:
            timeout_s: How long to wait for the store's first response, or None for no limit. The
                limit also applies if the store has restarted, and will not admit this node
                until an operator acts, and if no master can be elected.
            patient: Whether to keep waiting while the installed version is older than the acting
                version.

        Raises:
            RefusedError: The cluster does not admit the node.
            UnavailableError: The store did not respond in time.
        """
        config = self._core.membership.config
        try:
            if config.ephemeral:
                await self._wait_available(timeout_s, patient=patient)
            else:
                await self._wait_confirmed(timeout_s, patient=patient)
        except RefusedError as error:
            is_late = error.rule == Rule.INSTALLED_BELOW_ACTING
            snapshot = await self._snapshot() if is_late else None
            told = late_rollback(error, snapshot, config, self._cluster) if snapshot else error
            if hint := start_over_hint(error.rule, self._settings):
                told = RefusedError(told.message, rule=told.rule, hint=f"{told.hint}; or, {hint}")
            raise told from None

    async def wait_lone_raise(self) -> None:
        """Wait briefly for a raise that needs only this node, so that a short program sees it."""
        membership = self._core.membership
        config, operating = membership.config, membership.operating
        if operating is None or operating >= config.installed or config.observes:
            return
        if config.bake_ms:  # no raise is near, so the start need not read the members
            return
        try:
            snapshot = await self._snapshot()
        except PeerUpgradeError:
            return
        if snapshot is None or not _can_raise_alone(snapshot, config, operating):
            return

        def is_over() -> bool:
            is_hindered = membership.failure or membership.store_failure
            return membership.operating in (None, config.installed) or bool(is_hindered)

        # The lock of a master that was killed has to expire first.
        await finishes_within(self._until(is_over), self._settings.lock_ttl_s + _RAISE_S)

    async def _wait_available(self, timeout_s: float | None, *, patient: bool) -> None:
        """Wait for the admission of an ephemeral node.

        Such a node prefers to stay available. So the wait also ends if the store is down, or if
        after `timeout_s` a restarted store is still being checked for lost writes. The program then
        serves without being admitted.

        With `patient`, the wait continues while the installed version is older than the acting
        version; otherwise an error is raised in that case.
        """
        membership = self._core.membership

        def is_available() -> bool:
            return serving_behaviour(membership, self._ports.clock.now_s()) is not None

        def is_decided() -> bool:
            is_refused = (
                membership.refusal is not None
                and is_barred_from_serving(membership)
                and not patient
            )
            is_down = membership.store_failed_s is not None and is_available()
            return is_down or is_refused or self._is_start_decided(patient=patient)

        while not await is_answered_within(self._until(is_decided), timeout_s):
            if is_available() and (membership.view is None or not membership.view.verified):
                return
            if is_available() and (error := self._election_error()):
                _log.warning("The program serves before its node has joined: %s", error)
                return
        gossiping = self._core.gossiping
        if membership.store_failed_s is not None and is_available():
            if membership.peer_record is not None or (gossiping is not None and gossiping.join):
                left_s = membership.store_failed_s + _PEERS_S - self._ports.clock.now_s()
                await finishes_within(self._until(self._may_serve), left_s)
        elif membership.operating is None and membership.refusal is not None:
            raise self._refusal_error(membership.refusal)
        elif not self._may_serve():
            raise self._below_acting_error()

    async def _wait_confirmed(self, timeout_s: float | None, *, patient: bool) -> None:
        membership = self._core.membership
        limit_s = None if membership.waits_for_store else timeout_s
        while not await is_answered_within(self._until(self._has_answer), limit_s):
            error = UnavailableError(membership.store_failure)  # it has a hint of its own
            if not membership.store_failure:
                hint = "start it, or give another URL with --store"
                error = UnavailableError("the store does not answer", hint=hint)
            if not membership.config.linger_ms or membership.persisted_state.record is None:
                raise error
            # A server such as gunicorn ends with all its workers if one of them fails to start.
            _log.warning("%s still waits for its store: %s", membership.config.id, error)
        is_decided = partial(self._is_start_decided, patient=patient)
        while not await is_answered_within(self._until(is_decided), timeout_s):
            # A node that has served before outlasts this, as it outlasts a store that is down.
            if membership.persisted_state.record is None and (failed := self._election_error()):
                raise failed
            is_starting = membership.state is NodeState.STARTING and not patient
            snapshot = await self._snapshot() if is_starting else None
            if membership.may_operate:  # it has joined, and its callbacks are running
                continue
            config = membership.config
            if snapshot and (stuck := stuck_verification(snapshot, config, self._cluster)):
                raise stuck
        if not self._may_serve():
            raise self._below_acting_error()

    def _election_error(self) -> UnavailableError | None:
        """Return an error if the start waits for a master, and none can be elected."""
        mastership, view = self._core.mastership, self._core.membership.view
        if view is None or not mastership.eligible or mastership.holding:
            return None
        if view.verified and view.record is not None and view.record.acting is not None:
            return None  # the store admits nodes without a master
        since_s = mastership.master_seen_s or self._core.membership.state_since_s
        silent_s = self._ports.clock.now_s() - since_s
        # The lock of a dead master must expire, and a restarted server does not vote for as long.
        if silent_s < mastership.ttl_s * (3 if mastership.quorum_lost_since_s is None else 1):
            return None
        failures = [lock.failure for lock in self._ports.locks] + [self._driver.store_refusal]
        return no_election(mastership.node_id, [failure for failure in failures if failure])

    def _has_answer(self) -> bool:
        return self._core.membership.view is not None or self._may_serve()

    def log_trouble(self) -> None:
        """Log once why the program is not serving, or that it serves while the store fails."""
        membership, trouble = self._core.membership, ""
        if membership.operating is not None:
            self._troubles.clear()
            self._notice.end()
            return
        config = membership.config
        if config.joins and config.has_own_program:
            if (
                config.ephemeral
                and membership.refusal is not None
                and is_barred_from_serving(membership)
            ):
                error = self._refusal_error(membership.refusal)
                record = membership.refusal.view.record
                is_own = record is not None and not may_be_foreign(config.scheme, record)
                if is_own and membership.rule == Rule.INSTALLED_BELOW_ACTING:
                    command = rollback_command(config, self._cluster)
                    rollback_hint = (
                        f"to return to this release, if that is still safe: {command} (with"
                        " `downgrade start` instead of `rollback` if another tool deploys members"
                        " that are not ephemeral)"
                    )
                    error = with_rollback_hint(error, rollback_hint)
                trouble = f"does not serve: {error}"
            elif membership.store_failure and (config.ephemeral or membership.is_unconfirmed):
                trouble = f"serves without its store: {membership.store_failure}"
        # The failure of a store names the request, and a full store answers some requests.
        kind = trouble.partition(":")[0] if membership.store_failure else trouble
        if trouble and kind not in self._troubles and not self.is_stopping:
            self._troubles.add(kind)
            _log.warning("%s %s", config.id, trouble)
        self._log_advice()
        if config.joins and not (trouble or self.is_stopping):
            self._notice.check(self._ports.clock.now_s())
        else:
            self._notice.end()

    def _log_advice(self) -> None:
        """Warn once if the reason why the node is on standby points to a mistake."""
        membership, advice = self._core.membership, ""
        config, rule = membership.config, membership.rule
        if membership.state is not NodeState.STANDBY:
            return
        if rule == Rule.FORMING:
            advice = forming_warning(config, self._settings)
        elif rule == Rule.INSTALLED_BELOW_ACTING and not config.has_own_program:
            # An agent waits for a newer release, so there is no error that could say this.
            hint = start_over_hint(rule, self._settings)
            advice = hint and f"{config.id} is too old for its cluster; {hint}"
            if not hint:
                advice = (
                    f"If the whole cluster is to return to {config.installed}, it needs a lower"
                    " acting version. Unless a migration or newer data rules that out, this command"
                    f" lowers it: {rollback_command(config, self._cluster)}"
                )
        if advice and advice != self._advice:
            _log.warning("%s", advice)
            self._advice = advice

    def _refusal_error(self, refusal: Refused) -> RefusedError:
        config = self._core.membership.config
        unreadable = self._core.membership.registration.unreadable
        return refusal_error(
            refusal, config.id, config.installed, config.lowest, config.scheme, unreadable
        )

    def _may_serve(self) -> bool:
        return self._core.membership.operating is not None or self._core.membership.is_unconfirmed

    def _is_start_decided(self, *, patient: bool) -> bool:
        return self._may_serve() or (not patient and self._is_below_acting())

    def _below_acting_error(self) -> RefusedError:
        membership = self._core.membership
        config, rule = membership.config, membership.rule
        message, way = version_message(
            rule, membership.newest_record, f"node {config.id!r}", config.installed, config.lowest
        )
        return RefusedError(message, rule=rule, hint=way.words)

    async def _snapshot(self) -> Snapshot | None:
        reply = await self._ports.store.call(ReadSnapshot())
        return reply.snapshot if isinstance(reply, SnapshotRead) else None

    async def wait_returned(self) -> None:
        """Wait briefly for the store to readmit a node whose membership lease has expired."""
        membership, now_s = self._core.membership, self._ports.clock.now_s
        # In a process that was frozen, a request can be handled before the timer of the lease.
        self._driver.feed(TimerFired(Timer.LEASE, -1))
        returned = self._waiters.until(lambda: not is_returning(membership, now_s()))
        await finishes_within(returned, membership.lease.returns_until_s - now_s())

    def _is_below_acting(self) -> bool:
        """True if this member may not serve, because its release is below the acting version."""
        membership = self._core.membership
        is_standby = membership.state is NodeState.STANDBY
        return is_standby and membership.rule == Rule.INSTALLED_BELOW_ACTING

    async def wait_writable(self, refused: Origin | None, reason: str) -> bool:
        """Wait briefly until the node can write shared data again; return True to retry the write.

        If the store has refused a write, `refused` holds the node's identity and acting version as
        sent with that write, and `reason` says why it was refused. `refused` is None if no write
        has been sent yet.
        """
        membership = self._core.membership
        if gate_state_of(membership, {}).may_be_returning(self._ports.clock.now_s()):
            await self.wait_returned()
        is_ephemeral = membership.config.ephemeral

        def is_over() -> bool:
            is_hopeless = membership.store_failed_s is not None or is_barred_from_serving(
                membership
            )
            return membership.origin not in (refused, None) or is_hopeless or self.is_stopping

        if refused is None:
            # An ephemeral node serves during the quarantine after an outage, which is short.
            return is_ephemeral and await finishes_within(self._waiters.until(is_over), _VERIFY_S)
        if reason != "acting" and not membership.config.lease_s:
            return False  # only a node with a lease returns from an exclusion by itself
        await finishes_within(self._waiters.until(is_over), _SWITCH_S)
        return True

    async def wait_record(
        self,
        wanted: Version,
        reached: Callable[[ClusterRecord], bool],
        goal: str,
        timeout_s: float | None,
    ) -> None:
        """Wait until the cluster's state, as the node has last saved it, meets a condition.

        If that takes a while, the log says once why. `goal` is the condition in words, and `wanted`
        is the version that it concerns.

        Raises:
            TimeoutError: The condition was not met within `timeout_s`.
        """

        def holds() -> bool:
            record = self._core.membership.record
            return record is not None and reached(record)

        async def tell() -> None:
            await asyncio.sleep(PATIENCE_S)
            snapshot = None
            with suppress(PeerUpgradeError):
                snapshot = await self._snapshot()
            self._notice.tell_awaited(goal, wanted, snapshot)

        notice = self._driver.tasks.spawn(tell())
        try:
            async with asyncio.timeout(timeout_s):
                await self._until(holds)
        finally:
            notice.cancel()

    async def wait_ended(self) -> BaseException:
        """Wait until the node cannot continue by itself, and return the reason."""
        error = await self._error_before(lambda: False)
        assert error is not None
        return error

    def dismissal(self) -> BaseException | None:
        """Return the error of `wait_ended`, or the refusal that would have failed the start.

        An ephemeral node learns of the latter only later if it has started without its store.
        """
        membership = self._core.membership
        refusal = membership.refusal
        if membership.config.ephemeral and refusal and is_barred_from_serving(membership):
            return self._refusal_error(refusal)
        return self._error()

    async def wait_for(self, reached: Callable[[], bool]) -> None:
        """Wait for a condition on the node's state, or raise the error that ends the node first."""
        await self._until(reached)

    async def _until(self, reached: Callable[[], bool]) -> None:
        error = await self._error_before(reached)
        if error is not None:
            raise error

    async def _error_before(self, reached: Callable[[], bool]) -> BaseException | None:
        """Wait for a condition and return None, or return the error that ends the node first.

        The error is captured at that moment, because a stop that follows would hide it.
        """
        error: BaseException | None = None

        def is_over() -> bool:
            nonlocal error
            if reached():
                return True
            error = self._error()
            return error is not None

        await self._waiters.until(is_over)
        return error

    def _error(self) -> BaseException | None:
        """Return the error that keeps the node from continuing, or None if there is none."""
        if self._driver.failure is not None:
            return self._driver.failure
        membership = self._core.membership
        config = membership.config
        if membership.rule == Rule.OTHER_STORE:
            return other_store_error(config.id, membership.persisted_state.store, config.store)
        if membership.state is NodeState.REFUSED and membership.refusal is not None:
            return self._refusal_error(membership.refusal)
        if membership.state is NodeState.EXCLUDED:
            return RefusedError(f"node {config.id!r}: {membership.reason}")
        if self._driver.stopped.is_set() and not self.is_stopping:
            return UnavailableError(f"node {config.id!r} has stopped")
        return None


def _can_raise_alone(snapshot: Snapshot, config: NodeConfig, operating: Version) -> bool:
    """Return True if a node is the only member, and nothing is known to delay its raise."""
    record = snapshot.record
    if record is None or set(snapshot.members) != {config.id}:
        return False
    if awaited_nodes(snapshot, snapshot.now_ms):
        return False
    has_hooks = any(version > operating for version in config.steps.get(HookPhase.BEFORE, ()))
    return not (has_hooks or record.rollout or any(raise_holds(record, snapshot.now_ms)))
