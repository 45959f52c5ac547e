"""When a node works on its database: at its start, in the hooks of a raise, and to catch up.

Theory of operation: at each of these moments, the node reads what the database still needs, and
does the part that is allowed. So it does not matter which hooks the store remembers.

A server applies the expansions that it needs before it serves, and waits if it cannot. It does not
apply them again while it runs, because that would undo an operator's downgrade. An observer applies
no revision at all. Neither does a process that only runs a tool's command, such as `flask db`; see
`mere_command`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from math import inf
from typing import TypeVar

import sqlalchemy as sa
from sqlalchemy.exc import OperationalError, SQLAlchemyError

from peerupgrade.adapters.threads import in_thread
from peerupgrade.base.backoff import Backoff
from peerupgrade.base.boundary import boundary
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.data.pace import Pace
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.contractions import ContractionLimits, Wait
from peerupgrade.errors import ConfigError, UnavailableError
from peerupgrade.integrations.occupancy import generation_of
from peerupgrade.integrations.sql import backfill_record, ledger
from peerupgrade.integrations.sql.ahead import check_ahead, check_models, report_early
from peerupgrade.integrations.sql.backfills import Registered
from peerupgrade.integrations.sql.columns import work
from peerupgrade.integrations.sql.columns.batches import cancellable_pause
from peerupgrade.integrations.sql.columns.filling import fill_all
from peerupgrade.integrations.sql.contractions import Contractions, about
from peerupgrade.integrations.sql.contractor import Contractor
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.history import History, Revision, State
from peerupgrade.integrations.sql.labels import CONTRACT, EXPAND
from peerupgrade.integrations.sql.ledger import COMPLETE, Filling, Ledger, Note
from peerupgrade.integrations.sql.lock import OF_NODE, exclusive
from peerupgrade.integrations.sql.mere_command import is_mere_command
from peerupgrade.integrations.sql.privileges import denial, explaining_denials
from peerupgrade.integrations.sql.users import IDLE_NODES
from peerupgrade.runtime.collections.latency import LatencyMeter
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.hook_callbacks import StepContext

_log = logging.getLogger("peerupgrade")

_T = TypeVar("_T")

_ANSWER_S = 10.0
_ATTEMPTS = 5
_POLL_S = 1.0
_RETRY = Backoff(_POLL_S, 30.0)
_FILLING = "Filling new columns before this release serves."
_WAITING = (
    "%s: It does not serve yet, because it cannot apply the revision %s (%s). It keeps trying, and"
    " also goes on once `alembic upgrade head` has succeeded."
)


class SqlDatabase:
    """The database of one `Schema`; see `runtime.program.databases.Database`."""

    def __init__(self, node: Node, engine: sa.Engine, history: History, name: str) -> None:
        self._node, self._engine, self._history, self.name = node, engine, history, name
        IDLE_NODES.setdefault(node, set()).add(engine.url.database)
        self._contractions = Contractions(engine, history)
        self._contractor = Contractor(node, engine, self._contractions, self)
        self.backfills: list[Registered] = []
        self.latency = LatencyMeter()
        # The node's lifetime and the acting version for which the database was last prepared.
        self._prepared: tuple[object, Version | None] = (None, None)
        self._checked_lifetime: object = None  # the lifetime in which `_is_command` was determined
        self._is_command = False
        self._is_unchecked = False  # whether the database was down when the node began to serve

    @property
    def fingerprint(self) -> str:
        """A short word that differs between releases whose contractions differ."""
        contractions = sorted(one.id for one in self._history.revisions if one.contracts)
        return sha256(repr(contractions).encode()).hexdigest()[:12]

    def hook_name(self, phase: str) -> str:
        """Return the name under which the store knows the hook of a phase."""
        return f"{phase}-{self.name}" if self.name else phase

    def _fence(self, epoch: int | None = None) -> Fence:
        settings = self._node.settings
        return Fence(None if settings.standalone else settings.cluster, epoch)

    async def _connected(self, use: Callable[[sa.Connection], _T]) -> _T:
        def run() -> _T:
            with self._engine.connect() as connection:
                result = use(connection)
                connection.commit()
                return result

        return await in_thread(boundary()(run))

    def _short_error(self, error: Exception) -> str:
        said = str(denial(error, self._engine.url) or error)
        return masked(said.partition("\n")[0]) or "it does not answer"

    async def _state(self) -> State:
        return await self._connected(self._history.state)

    # --- before the program uses a version --------------------------------------------------------

    def _detect_command(self) -> None:
        """Find out, once per lifetime of the node, whether this process only runs a command."""
        lifetime = internals_of(self._node).process.lifetime
        if self._checked_lifetime is not lifetime:
            self._checked_lifetime, self._is_command = lifetime, is_mere_command()
            if not self._is_command:
                IDLE_NODES.pop(self._node, None)

    @property
    def _is_server(self) -> bool:
        """Whether this process applies the expansions that it needs, and waits for them."""
        return not (self._is_command or self._node.settings.observer)

    async def prepare_to_join(self) -> None:
        """Provide the columns that the release needs at any acting version.

        This runs before the node joins. So the bake time does not run while the node waits for the
        columns, and a program that awaits only `start` gets them, too.
        """
        self._detect_command()
        if not self._needed(None):
            return
        with suppress(SQLAlchemyError, TimeoutError):  # `prepare` tries again, and reports it
            async with asyncio.timeout(_ANSWER_S):
                state = await self._state()
            state = await self._await_expansions(state, None)
            if work.unfilled(state.ledger, state.applied):
                _log.warning(_FILLING)
                await self._expand([], self._fence())

    async def prepare(self, acting: Version | None) -> None:
        """Give the database what this process needs to serve."""
        self._detect_command()
        if self._node.settings.standalone:
            await self._prepare_standalone(acting)
            return
        self._prepared = internals_of(self._node).process.lifetime, acting
        patience_s = (self._node.settings.start_timeout_s or inf) if self._is_server else 0
        if (state := await self._state_at_start(patience_s)) is not None:
            if state.foreign and self._is_server:
                with suppress(SQLAlchemyError):  # an outage of the database must not fail the start
                    await self._connected(partial(check_models, self._history, state))
            check_ahead(self._node, self._history, state, acting)
            await self._check_pending(state)
            if self._unfinished(state, acting):
                await self._check_pending(state := await self._await_expansions(state, acting))
            for wait in await self._provide_columns(state, acting):
                _log.error("%s: %s.", self._node.settings.name, wait.reason)

    async def _check_pending(self, state: State) -> None:
        if self._is_server:
            with suppress(SQLAlchemyError):  # an outage of the database must not fail the start
                await self._connected(
                    partial(self._history.check_pending, state=state, node=self._node)
                )

    async def switch(self, version: str, _previous: str | None) -> None:
        """Prepare the database again before a node that has started switches to another version."""
        lifetime = internals_of(self._node).process.lifetime
        acting = self._node.scheme.parse(version)
        if self._prepared[0] is lifetime and self._prepared[1] != acting:
            if (state := await self._state_at_start()) is not None:
                await self._provide_columns(await self._apply_needed(state, acting), acting)
            self._prepared = lifetime, acting

    async def _state_at_start(self, patience_s: float = 0) -> State | None:
        """Read the state of the database; None if it is down, and the release can start without it.

        If the release uses new columns without a gate, and they may be unfilled, this keeps trying
        for `patience_s`, and then raises `UnavailableError`.
        """
        name, clock, logged = self._node.settings.name, asyncio.get_running_loop().time, ""
        until_s, database = clock() + patience_s, self._engine.url.database
        while True:
            try:
                async with asyncio.timeout(_ANSWER_S):
                    state = await self._state()
            except (SQLAlchemyError, TimeoutError) as error:
                problem = f"the database {database} cannot be read ({self._short_error(error)})"
            else:
                self._is_unchecked = False
                return state
            is_late = clock() >= until_s
            if self._node.settings.standalone or not self._may_lack_columns(is_late=is_late):
                _log.warning("%s: Its schema is not checked, because %s.", name, problem)
                self._is_unchecked = True
                return None
            if is_late:
                hint = "start again when it can; this release may need columns that are not filled"
                raise UnavailableError(problem, hint=hint)
            if problem != logged:
                _log.warning("%s: It does not serve yet, because %s.", name, logged := problem)
            await self._pause()

    async def _pause(self) -> None:
        await asyncio.sleep(_POLL_S)
        if not internals_of(self._node).process.is_running:
            raise UnavailableError("the node was stopped while it waited for its database")

    def _needed(self, acting: Version | None) -> list[Revision]:
        """Return the expansions that this release uses: those that are active, or have no gate."""
        ungated = {one.version for one in self.backfills if one.is_ungated()}
        return [
            one
            for one in self._history.revisions
            if one.phase == EXPAND
            if one.footprint.uses_helpers
            or one.version in ungated
            or (acting is not None and one.version <= acting)
        ]

    def _unfinished(self, state: State, acting: Version | None) -> list[Revision]:
        """Return the needed expansions that are missing or unfilled, if this process serves."""
        unfilled = {revision for revision, _ in work.unfilled(state.ledger, state.applied)}
        needed = self._needed(acting) if self._is_server else []
        return [one for one in needed if state.lacks(one) or one.id in unfilled]

    async def _apply_needed(self, state: State, acting: Version | None) -> State:
        """In a server, finish the expansions that are needed. Return the new state."""
        if not (missing := self._unfinished(state, acting)):
            return state
        with explaining_denials(self._engine.url):
            await in_thread(self._fence().create, self._engine)
            await self._expand(missing, self._fence())
        return await self._state()

    async def _await_expansions(self, state: State, acting: Version | None) -> State:
        """Repeat `_apply_needed` until it succeeds, or somebody else has applied the revisions."""
        name, logged = self._node.settings.name, ""
        clock, due_s, retry_s = asyncio.get_running_loop().time, -inf, _POLL_S
        while missing := self._unfinished(state, acting):
            if due_s == -inf:
                _log.warning("Applying the revision %s before this release serves.", missing[0].id)
            if clock() >= due_s:
                try:
                    return await self._apply_needed(state, acting)
                except Exception as error:  # noqa: BLE001 - a revision may raise anything
                    if (reason := self._full_error(error)) != logged:
                        _log.error(_WAITING, name, missing[0].id, logged := reason)
                # Each attempt may lock a table of the running release for a moment.
                due_s, retry_s = clock() + retry_s, _RETRY.after(retry_s)
            await self._pause()
            with suppress(SQLAlchemyError):
                state = await self._state()
        return state

    def _full_error(self, error: Exception) -> str:
        whole = masked(str(error)) if isinstance(error, ConfigError) else self._short_error(error)
        return " ".join((f"{type(error).__name__}: {whole}", *getattr(error, "__notes__", ())))

    def _may_lack_columns(self, *, is_late: bool) -> bool:
        """Return True unless a raise has shown that all columns without a gate are filled.

        If the cluster has formed at its acting version, there was no raise, and so there is no
        proof. But such a cluster may have served for months. So with `is_late`, when the start has
        waited long enough, its acting version is trusted anyway.
        """
        ungated = [one.version for one in self._history.revisions if one.footprint.uses_helpers]
        ungated += [backfill.version for backfill in self.backfills if backfill.before_serving]
        record = internals_of(self._node).membership.record
        # A raise sets the floor and the acting version in two commits. Forming sets both in one.
        has_risen = record is not None and record.raised_revision != record.floor_revision
        proven = record.acting if record is not None and (has_risen or is_late) else None
        return any(proven is None or version > proven for version in ungated)

    async def _provide_columns(self, state: State, acting: Version | None) -> list[Wait]:
        """Fill what this process needs, and return what only an operator can provide."""
        report_early(self._node, self.name, self._history, state, acting)
        if not state.applied:
            return []
        try:
            await in_thread(self._fence().create, self._engine)
            await self._note_generation(state)
            await in_thread(self._contractions.note_models, state, self._node.settings.name)
        except SQLAlchemyError as error:
            _log.warning(
                "The tables of peerupgrade cannot be written (%s).", self._short_error(error)
            )
        with explaining_denials(self._engine.url):
            for _ in range(_ATTEMPTS - 1):
                try:
                    return await self._fill_needed(state, acting)
                except OperationalError as error:  # a table was locked, or another node was faster
                    _log.warning(
                        "Trying again to prepare the database (%s).", self._short_error(error)
                    )
                await asyncio.sleep(1)
                state = await self._state()
            return await self._fill_needed(state, acting)

    async def _note_generation(self, state: State) -> None:
        cluster, generation = self._node.settings.cluster, generation_of(self._node)
        if generation and generation != state.ledger.get(Note.GENERATION, cluster):
            await self._write(Note.GENERATION, cluster, generation)

    async def _fill_needed(self, state: State, acting: Version | None) -> list[Wait]:
        """Fill the columns that this release uses, and return what needs an operator."""
        revisions, fence = self._history.revisions, self._fence()
        versions = {one.version for one in revisions} | {one.version for one in self.backfills}
        active = {version for version in versions if acting is not None and version <= acting}
        backfills = [one for one in self.backfills if one.version in active or one.is_ungated()]
        missing = list(filter(state.lacks, self._needed(acting)))
        waits = [_missing_revision_wait(revision.id) for revision in missing[:1]]
        if work.unfilled(state.ledger, state.applied):
            _log.warning(_FILLING)
            await self._expand([], fence)
            state = await self._state()
        for backfill in sorted(backfills, key=lambda one: one.version):
            if not backfill.may_be_needed(state) or await self._has_run_unrecorded(backfill, state):
                continue
            if question := await self._question(
                backfill, state, is_active=backfill.version in active
            ):
                waits.append(Wait(question, needs_operator=True))
                continue
            _log.warning("Running the backfill %s, whose columns are needed now.", backfill.name)
            await backfill.run(self._engine.url, fence, self._pace(), self.latency)
        await self._note_open_gates(state, active - {revision.version for revision in missing})
        return waits

    async def _question(self, backfill: Registered, state: State, *, is_active: bool) -> str:
        """Record and return the question about a backfill of unknown state; "" if it may run."""
        # A backfill that has run before would overwrite the values that were written since.
        # mutant: backfill twice
        if not backfill.is_in_doubt(state, self.backfills, is_active=is_active):
            return ""
        release, name = backfill.release, backfill.name
        if state.ledger.get(Note.QUESTION, release, name) is None:
            await self._write(Note.QUESTION, release, backfill_record.UNKNOWN, name)
        return backfill_record.question(release, name)

    async def _note_open_gates(self, state: State, active: set[Version]) -> None:
        """Record for each active release that its backfills are over, or that none is known."""
        with_backfills = {backfill.version for backfill in self.backfills}
        for revision in self._history.revisions:
            filling = Filling.DONE if revision.version in with_backfills else Filling.NONE_KNOWN
            noted = state.ledger.get(Note.RELEASE, revision.release)
            is_open = noted in (Filling.OPEN, Filling.NONE_KNOWN) and noted != filling
            if is_open and revision.version in active and not revision.is_retired:
                await self._write(Note.RELEASE, revision.release, filling)

    async def _write(self, kind: Note, subject: str, value: str, name: str = "") -> None:
        def write(connection: sa.Connection) -> None:
            self._fence().enter(connection)
            ledger.write(connection, kind, subject, value, name)

        await self._connected(write)

    async def _has_run_unrecorded(self, backfill: Registered, state: State) -> bool:
        """Return True, and record the fact, if the store shows that a backfill has already run."""
        if not backfill.is_unrecorded(state) or self._node.settings.standalone:
            return False
        reply = await internals_of(self._node).connected.ports.store.call(
            ReadSnapshot(all_hooks=True)
        )
        if not isinstance(reply, SnapshotRead):
            raise UnavailableError(f"only the store knows if the backfill {backfill.name} has run")
        hook = HookState(HookPhase.BEFORE, backfill.version, backfill.name)
        if has_run := reply.snapshot.steps.get(hook.key, hook).finished:
            await self._write(Note.BACKFILL, backfill.release, COMPLETE, backfill.name)
        return has_run

    def _pace(self) -> Pace:
        settings = self._node.settings
        return Pace(full=settings.conversion_pace == "full" or settings.standalone)

    async def _expand(self, missing: Sequence[Revision], fence: Fence) -> None:
        """Apply revisions and fill new columns, under the lock that Alembic's commands use."""

        def expand(connection: sa.Connection) -> None:
            context = self._history.context(connection)
            connection.info[OF_NODE] = True
            with exclusive(connection):
                for revision in missing:
                    self._history.apply(connection, revision.id, fence, self._node)
                own = (revision.id for revision in self._history.revisions)
                fill_all(context, work.unfilled(Ledger.read(connection), own), pause)

        with cancellable_pause() as pause:
            await self._connected(expand)

    async def _prepare_standalone(self, installed: Version | None) -> None:
        state = await self._state_at_start()
        if state is None or not state.ledger.phases:
            return
        due = [one for one in self._history.revisions if state.ledger.is_due(one.id)]
        # A standalone node runs contractions at once, which would break the members of a cluster.
        if state.clusters:  # mutant: laptop
            _log.warning(
                "This node stands alone, and changes nothing in the database %s, which belongs to"
                " the cluster %s. If it is a copy, run there: DELETE FROM peerupgrade_fence",
                *(self._engine.url.database, min(state.clusters)),
            )
            return
        await in_thread(self._fence().create, self._engine)
        for lack in await self._fill_needed(state, installed):
            _log.warning("%s", lack.reason)
        for revision in due:
            if wait := await self._contractor.attempt(revision, self._fence(), None):
                _log.warning("%s", wait.reason)

    # --- the hooks of a raise ---------------------------------------------------------------------

    def hook(
        self, run: Callable[[_T, StepContext], Awaitable[None]], subject: _T
    ) -> Callable[[StepContext], Awaitable[None]]:
        """Return the hook that calls `expand`, `fill` or `contract`."""

        async def hook(context: StepContext) -> None:
            with explaining_denials(self._engine.url):
                await in_thread(self._fence().create, self._engine)
                await run(subject, context)

        return hook

    async def _apply(self, revision: Revision, fence: Fence) -> None:
        await self._connected(lambda own: self._history.apply(own, revision.id, fence, self._node))

    async def expand(self, revisions: Sequence[Revision], hook: StepContext) -> None:
        """Apply the expansions of a version before the acting version rises to it."""
        fence = self._fence(hook.epoch)
        # A command applies no revision, but its node may be the only member, and so the master.
        if self._is_command:
            state = await self._state()
            if missing := [one.id for one in revisions if one.id not in state.applied]:
                raise ConfigError(
                    f"the master runs in a mere command, which does not apply the revision"
                    f" {missing[0]}",
                    hint="run `alembic upgrade head`, or end the command and start a server",
                )
        for number, revision in enumerate(revisions, 1):
            if revision.footprint.uses_helpers:
                await self._expand([revision], fence)
            else:
                await self._apply(revision, fence)
            await hook.save(revision.id, done=number, total=len(revisions))

    async def fill(self, backfill: Registered, hook: StepContext) -> None:
        """Run a backfill before the acting version rises."""
        fence = self._fence(hook.epoch)
        if not backfill.is_over(state := await self._state()):
            if question := await self._question(backfill, state, is_active=False):
                raise ConfigError(question)
            first = hook.checkpoint if backfill.is_unrecorded(state) else None
            await backfill.run(self._engine.url, fence, self._pace(), self.latency, hook, first)

    async def contract(self, revisions: Sequence[Revision], hook: StepContext) -> None:
        """Run a version's contractions after the raise. Those that wait are left to `catch_up`."""
        fence, version = self._fence(hook.epoch), revisions[0].version
        limits = await self._contractor.limits()
        for revision in revisions:
            await self._apply(revision, fence)
        await self._fill_needed(state := await self._state(), version)
        # The raise proves nothing if a member lacks these contractions. `catch_up` runs them later.
        # The hook reports all its work as done, because it would otherwise count as skipped.
        if limits.is_divided:  # mutant: divided raise
            await hook.save(None, done=len(revisions), total=len(revisions))
            return
        # This raise also shows that the releases before earlier contractions are gone.
        ancestors = self._history.ancestry(revision.id for revision in revisions)
        for revision in filter(state.owes, self._history.revisions):
            if revision.id in ancestors and revision.version <= version:
                await self._note(revision, fence, Note.CLEARED, limits)
        for number, revision in enumerate(revisions, 1):
            await self._contractor.attempt(revision, fence, limits)
            await hook.save(revision.id, done=number, total=len(revisions))

    async def _note(
        self, revision: Revision, fence: Fence, kind: Note, limits: ContractionLimits
    ) -> None:
        await in_thread(self._contractions.note, revision, fence, kind, limits.now_ms)

    # --- catching up ------------------------------------------------------------------------------

    async def catch_up(self, limits: ContractionLimits) -> Wait | None:
        """Run the due contractions that no hook will run, and return the most urgent wait."""
        # Even without labels, a node must have recorded that its cluster uses the database.
        if not self._history.revisions and not self._is_unchecked:
            return None
        with explaining_denials(self._engine.url):
            state, acting = await self._state(), internals_of(self._node).membership.operating
            if self._is_unchecked:
                state = await self._apply_needed(state, acting)
                self._is_unchecked = False
            lacks = await self._provide_columns(state, acting)
            waits = lacks + [
                await self._catch_up_revision(revision, state, limits)
                for revision in filter(state.owes, self._history.revisions)
                if revision.version <= limits.data
            ]
        return min(filter(None, waits), key=_urgency, default=None)

    async def _catch_up_revision(
        self, revision: Revision, state: State, limits: ContractionLimits
    ) -> Wait | None:
        fence = self._fence(limits.epoch)
        if (revision.version, self.hook_name(CONTRACT)) in limits.skipped:
            await self._note(revision, fence, Note.SKIPPED, limits)
            return None
        is_cleared = state.ledger.get(Note.CLEARED, revision.id) is not None
        # A change that the author forgot to list looks like a retired one, but was never active.
        if not is_cleared and self._history.may_be_forgotten(revision):  # mutant: unlisted change
            return about(revision, _unlisted_change_wait(revision.release))
        # Until a contraction is cleared, an older release may still be using its columns.
        if wait := limits.halt or (None if is_cleared else limits.doubt):  # mutant: drop early
            return about(revision, wait)
        if not is_cleared:
            if state.lacks(revision):
                marked = {one.id for one in self._history.revisions if one.phase == CONTRACT}
                if set(self._history.ancestry([revision.id])) - state.applied - marked:
                    return _missing_revision_wait(revision.id)
                await self._expand([revision], fence)  # this only marks contractions as due
            await self._note(revision, fence, Note.CLEARED, limits)
        return await self._contractor.attempt(revision, fence, limits)


def _urgency(wait: Wait) -> tuple[bool, bool, int]:
    """Sort waits: first those that need an operator, then those with the earliest known end."""
    return not wait.needs_operator, not wait.until_ms, wait.until_ms


def _missing_revision_wait(revision: str) -> Wait:
    return Wait(
        f"the database lacks the revision {revision} of this release. Run `alembic upgrade head`",
        needs_operator=True,
    )


def _unlisted_change_wait(name: str) -> Wait:
    return Wait(
        f"its change is not in `changes`, and was never seen active in this database. Append"
        f" {name!r} to `changes`",
        needs_operator=True,
    )
