"""Plays the history of one installation: deploys, rollbacks and restored backups, under writes.

Theory of operation: a web server and a worker share a collection, and only the web server has
migrations. A dictionary holds what their writes have been promised. After each step, the operator
deals with the blockers until the cluster is at rest. Then every node must read every acknowledged
value, and each migration up to the installed release must have taken effect exactly once.

The cluster may refuse any deploy or rollback. The installation then stays with its release.
"""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress
from random import Random

from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot, ReleaseHold
from peerupgrade.core.model.migration_notes import Migration
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.raising.migration_orders import MigrationOrder
from peerupgrade.errors import DataError, RefusedError, StaleVersionError, UnavailableError
from tests.runtime.collections.history_jobs import Jobs
from tests.runtime.collections.rare_fields import RareFields, declare_orders
from tests.runtime.collections.release_series import Habit, draw_releases

WEB, WORKER = "web", "worker"
_PATIENCE_S, _POLL_S = 30.0, 0.05
_ABSENCE_S = 1.0  # for how long a stopped program lets the others go on without it


async def _admitted(node):
    """Wait until a node serves. A member that lacks a format waits on standby, so give up on it."""
    while not (status := node.status()).ready:
        if status.refusal or status.rule == Rule.FORMAT_MISSING:
            raise RefusedError(status.reason)
        await asyncio.sleep(_POLL_S)


class History:
    def __init__(self, store, seed, habits=frozenset(Habit), steps=6):
        self.effects = Counter()  # version of a migration -> how often it has run
        self.story = []
        self._store, self._habits, self._steps = store, habits, steps
        self._rng = Random(seed)
        self._traffic = Random(seed)  # apart, so that a seed has the same steps on both stores
        self._releases = draw_releases(self._rng, habits, 2 * steps + 1)
        self._installed = self._releases[:1]  # the releases of completed deploys, the current last
        self._running = {}  # name -> node and release
        self._writing = {WEB: asyncio.Lock(), WORKER: asyncio.Lock()}
        self._model = {}  # key -> possible amounts; several only after a write without a reply
        self._backups = []
        self._jobs = Jobs(seed, self.story, is_used=Habit.QUEUES_JOBS in habits)
        self._rare = RareFields()

    @property
    def operations(self):
        return self._node.operations

    @property
    def _node(self):
        node, _ = self._running.get(WEB) or self._running[WORKER]
        return node

    @property
    def _current(self):
        return self._installed[-1]

    async def play(self):
        try:
            for name in (WEB, WORKER):
                assert await self._install(name, self._current)
                await self._write(name, f"{name}-never-rewritten")
            await self._check()
            for _ in range(self._steps):
                self._backups.append((self._store.back_up(), dict(self._model), self._current))
                earlier = self._current
                await self._jobs.send(self._node)
                await self._rng.choice(self._possible_steps())()
                await self._check()
                self._jobs.check_drained(earlier, self._current)
        except Exception as error:
            error.add_note("\n".join(self.story))
            raise
        finally:
            for node, _ in self._running.values():
                await node.kill()

    # --- steps ------------------------------------------------------------------------------------

    def _possible_steps(self):
        steps = [self._deploy, self._deploy]
        if Habit.STOPS_A_PROGRAM in self._habits:
            steps.append(self._deploy_while_web_is_stopped)
        if Habit.GOES_BACK in self._habits:
            steps.append(self._go_back if self._installed[1:] else self._abort_a_deploy)
        if Habit.RESTORES_BACKUPS in self._habits and self._installed[1:]:
            steps += [self._restore, self._restore]
        return steps

    def _next_release(self, step):
        skips = self._rng.random() < 0.4 and Habit.SKIPS_RELEASES in self._habits
        release = self._releases[self._current.number + skips]
        self.story.append(f"{step}: {release}")
        return release

    async def _deploy(self):
        release = self._next_release("deploy")
        first, second = self._rng.sample((WEB, WORKER), 2)
        async with self._under_writes():
            if await self._install(first, release) and await self._install(second, release):
                self._installed.append(release)
            await self._install_current()

    async def _deploy_while_web_is_stopped(self):
        release = self._next_release("deploy while the web server is stopped")
        first = self._rng.choice((WEB, WORKER))  # decides if the cluster has seen the migrations
        self.story.append(f"  {first} gets it first")
        async with self._under_writes():
            if await self._install(first, release):
                await self._stop(WEB, leave=True)
                if first == WORKER or await self._install(WORKER, release):
                    self._installed.append(release)
                    await asyncio.sleep(_ABSENCE_S)
            await self._install_current()

    async def _abort_a_deploy(self):
        release, name = self._next_release("abort a deploy"), self._rng.choice((WEB, WORKER))
        async with self._under_writes():
            if await self._install(name, release):
                await self._write(name, f"{name}-aborted")
            await self._install_current()

    async def _go_back(self):
        version = self._installed[-2].version
        self.story.append(f"go back to {version}")
        await self._rare.write(*self._running[WEB])
        async with self._under_writes():
            scheme = await self.operations.read_scheme()
            try:
                request = RequestDowngrade(scheme.parse(version), "ann", converts_back=True)
                await self.operations.run_command(request)
            except RefusedError as refusal:
                self.story.append(f"  refused: {refusal.message}")
                self._jobs.check_refusal(refusal, version, migrated=self.effects)
                return
            record = await self._until(
                "the downgrade ends",
                lambda record: not (record.downgrade or record.downgraded_from),
            )
            if str(record.acting) == version:
                self._installed.pop()
                await self._jobs.hand_to_older_workers(self._node, version)
                await self._install_current()
                await self.operations.submit(ReleaseHold("ann"))

    async def _restore(self):
        # No rule could help with a backup whose format the installed release does not know.
        usable = [one for one in self._backups if one[2].formats[-1] in self._current.formats]
        backup, model, release = self._rng.choice(usable)
        self.story.append(f"restore a backup from the time of {release.version}")
        before = await self._until("the store answers", lambda _: True)
        await self._store.restore(backup)
        self._model = dict(model)
        await self._until("the store is verified", lambda now: now.epoch > before.epoch)
        await self._jobs.follow_restore(self._node)
        async with self._under_writes():
            await self._come_to_rest()

    # --- nodes ------------------------------------------------------------------------------------

    async def _install(self, name, release):
        """Start a program with a release, and return whether the cluster lets it serve."""
        await self._stop(name)
        node = self._store.make_node(name, release.version)
        release.declare_formats(node)
        self._jobs.declare(node, release)
        declare_orders(release, node)
        if name == WEB:
            release.declare_migrations(node, self.effects)
        try:
            async with asyncio.timeout(_PATIENCE_S):
                await node.start()
                await _admitted(node)
        except (RefusedError, TimeoutError) as refusal:
            self.story.append(f"  {name} may not serve with {release.version}: {refusal!r}")
            await node.stop()
            return False
        self._running[name] = node, release
        await self._rare.write(node, release)  # without a gate
        await asyncio.sleep(2 * _POLL_S)  # its writes begin before the next node is replaced
        return True

    async def _install_current(self):
        for name in (WEB, WORKER):
            if name not in self._running or self._running[name][1] != self._current:
                assert await self._install(name, self._current), "the current release is refused"
        await self._come_to_rest()

    async def _stop(self, name, *, leave=False):
        if name in self._running:
            node, _ = self._running.pop(name)
            async with self._writing[name]:
                await node.stop(leave=leave)

    # --- writes -----------------------------------------------------------------------------------

    @asynccontextmanager
    async def _under_writes(self):
        async def keep_writing(name):
            while not ended.is_set():
                if not await self._write(name, f"{name}-{self._traffic.randrange(100)}"):
                    await asyncio.sleep(_POLL_S)

        ended = asyncio.Event()
        writers = asyncio.gather(keep_writing(WEB), keep_writing(WORKER))
        try:
            yield
        finally:
            ended.set()
            await writers

    async def _write(self, name, key):
        """Write a new amount, and return whether the write was acknowledged."""
        async with self._writing[name]:
            if name not in self._running:
                return False
            (node, release), amount = self._running[name], self._traffic.randrange(1, 10**6)
            try:
                await node.collection("prices").put(key, release.price(amount))
            except (StaleVersionError, DataError):  # both promise that nothing was written
                return False
            except UnavailableError:
                self._model[key] = (*self._model.get(key, (None,)), amount)
                return False
            self._model[key] = (amount,)
            return True

    # --- checks -----------------------------------------------------------------------------------

    async def _until(self, what, holds):
        """Let the operator work until the store's cluster record meets a condition; return it."""
        clock = asyncio.get_running_loop().time
        limit_s = clock() + _PATIENCE_S
        while clock() < limit_s:
            report = await self.operations.report()
            blockers = report.blockers
            with suppress(UnavailableError, RefusedError):  # the report may be outdated
                await self._decide_on_migrations(report)
                await self._rare.accept_losses(self._node, report)
            repeated = [version for version, runs in self.effects.items() if runs > 1]
            assert not repeated, f"a migration ran again: {repeated}"
            reply = await self.operations.ports.store.call(ReadSnapshot())
            if isinstance(reply, SnapshotRead) and holds(reply.snapshot.record):
                return reply.snapshot.record
            if isinstance(reply, SnapshotRead):
                await self._jobs.work(self._node, reply.snapshot.record)
            await asyncio.sleep(_POLL_S)
        await self._check_values(("web-never-rewritten",))  # this may be the better explanation
        raise AssertionError(f"waited in vain until {what}: {[one.code for one in blockers]}")

    async def _decide_on_migrations(self, report):
        """Answer for each migration that `why` asks about, after a look at the database."""
        ways = (way for blocker in report.blockers for way in blocker.ways)
        commands = (way.command for way in ways if way.act == Act.RUN_MIGRATION)
        asked = [Migration(command.version, command.name) for command in commands]
        for migration in (*asked, *await self.operations.missed_migrations(report)):
            is_done = migration.version.text in self.effects
            await self.operations.run_command(MigrationOrder(migration, is_done, "ann"))

    async def _come_to_rest(self):
        def is_complete(record):
            is_busy = record.is_conversion_due or record.open_notes or not record.is_settled
            return not is_busy and {str(record.acting), str(record.data)} == {release.version}

        def have_run(_record):
            return self.effects.keys() == {f"{number}.0" for number in release.migrations}

        release = self._current
        await self._until("the upgrade is complete", is_complete)
        await self._until("every migration has run", have_run)

    async def _check(self):
        await self._come_to_rest()
        await self._check_values(self._model)
        await self._rare.check(self._running[WEB][0])

    async def _check_values(self, keys):
        for node, release in self._running.values():
            try:
                records = await node.collection("prices").get_many(keys)
            except DataError as error:
                raise AssertionError(f"values are locked away: {error}") from error
            for key in keys:
                value = records[key].value if key in records else None
                possible = [amount and release.price(amount) for amount in self._model[key]]
                assert value in possible, f"a value is damaged: {key} is {value}, not {possible}"
