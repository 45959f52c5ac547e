"""A chaos run: real nodes, real servers, real faults, while upgrades go round and round.

Each round is one upgrade. Faults go on while the nodes get the new version, and for a while after;
then all of them are taken back, and the raise goes on while nodes still stop at crash points. When
that is over, too, the upgrade must end by itself within `FINISH_S`. Everybody keeps a
journal, and at the end the checker judges what it says there.
"""

import asyncio
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from tests.chaos.arming import Arming
from tests.chaos.checker import judge
from tests.chaos.driving import Driver
from tests.chaos.faults import Faults
from tests.chaos.journal import Journal, now_s, read_journals
from tests.chaos.nodes import AgentPlace, WorkerPlace
from tests.chaos.operators import History, Operator
from tests.chaos.plan import Plan
from tests.chaos.points import CRASH_POINTS
from tests.chaos.release import Release
from tests.chaos.report import COUNTED
from tests.chaos.servers import Servers, url_of
from tests.support.releases import last_wheel, unpack

CLUSTER = "chaos"
FINISH_S = 60.0
_FINISH_MAX_S = 150.0
_FORM_S = 60.0
_GHOSTS_AFTER_S = 5.0
_CRASH_POINTS_S = 10.0
_NOTICED_WITHIN_S = 10.0
_RESIGN_AGAIN_S = 0.3
_DRIVEN_UNDER_FAULTS_S = 25.0
_PLACES = (
    (WorkerPlace, {}),
    (WorkerPlace, {}),
    (WorkerPlace, {"lease_s": 2.0}),
    (WorkerPlace, {"lease_s": 1.0}),
    (AgentPlace, {}),
    (AgentPlace, {}),
)
_SETTINGS = {
    "cluster": CLUSTER,
    "bootstrap_expect": len(_PLACES),
    "lock_ttl_s": 0.9,
    "quarantine_s": 2.6,  # the longest lease of them, with its margin
    "guard_max_s": 0.5,
    "stop_timeout_s": 2.0,
    "on_stop": "stay",
}


class Run:
    """One run; `go` does it.

    Args:
        directory: for everything; the journals stay there.
        seed: the plan is drawn from it.
        faults: whether there are any.
        anonymous: whether the store hides its identity from the nodes.
    """

    settings = _SETTINGS
    crash_points = CRASH_POINTS
    counted = (*COUNTED, "values written", "values read")
    all_kinds_within_s = 120.0
    # Enough for a slow machine that does other work; two idle cores complete some eight a minute.
    upgrade_within_s = 60.0
    spares_nodes = False  # whether its faults and upgrades always leave a node that can serve

    def __init__(self, directory, seed, *, faults=True, anonymous=False):
        self._anonymous = anonymous
        self.directory = directory
        self._plan = Plan(seed)
        self._with_faults = faults
        self._journal = Journal(directory / "run.journal")
        self._release = Release(0)
        self.interrupted = asyncio.Event()
        self._began_s = now_s()
        self._doing = "setting up"

    @property
    def kinds(self):
        """The names of the faults that it injects."""
        return tuple(self._plan.faults)

    @property
    def _with_points(self):
        return self._with_faults and bool(self.crash_points)

    def progress(self):
        """One line."""
        return f"{now_s() - self._began_s:5.0f} s: {self._release.version}, {self._doing}"

    async def go(self, duration_s):
        """Until the time is over or `interrupted` is set; the round under way is finished.

        Returns:
            The verdict.
        """
        async with AsyncExitStack() as stack:
            await self._set_up(stack)
            self._watch(stack)
            await self._form()
            times = {name: self.settings[name] for name in ("lock_ttl_s", "quarantine_s")}
            self._journal.write("job wanted", spares_nodes=self.spares_nodes, **times)
            deadline_s = now_s() + duration_s
            while now_s() < deadline_s and not self.interrupted.is_set():
                try:
                    await self._round()
                except TimeoutError:
                    self._stuck("an operator's command stayed without an answer")
            self._journal.write("job over")
            await self._take_down()
        return judge(read_journals(self.directory))

    # --- set up and take down ---------------------------------------------------------------------

    async def _set_up(self, stack):
        self._servers = await stack.enter_async_context(
            Servers(self.directory, anonymous=self._anonymous)
        )
        proxies = await self._servers.proxies(stack)
        self._operator = Operator(url_of(proxies[0]), CLUSTER, self._journal)
        stack.push_async_callback(self._operator.aclose)
        self._history = History(CLUSTER, self._journal)
        last, this = unpack(last_wheel(), self.directory / "last release"), Path.cwd()
        if self._anonymous:
            last = this  # no earlier release runs there
        self._places = []
        for number, (kind, settings) in enumerate(_PLACES, start=1):
            # One agent changes between both releases; the other one keeps the protocol level.
            releases = (this, last) if number % 2 else (last,)
            more = {"newest": this, "releases": releases} if kind is AgentPlace else {}
            place = kind(number, self.directory, self._servers, **_SETTINGS, **settings, **more)
            self._places.append(await stack.enter_async_context(place))
        self._faults = Faults(
            self._servers, self._places, self._operator, self._history, self._journal
        )

    def _watch(self, stack):
        stack.enter_context(self._journal.noting_stalls())
        self._arming = Arming(self._plan, self._places, self._operator, self._journal)
        watching = [
            asyncio.create_task(work)
            for work in (self._operator.watch_members(), self._operator.ask_acting())
        ]
        stack.push_async_callback(_cancel, watching)

    async def _form(self):
        """Let one with crash points become master first: whoever forms the cluster has them."""
        arming = asyncio.create_task(self._arming.form() if self._with_points else asyncio.sleep(0))
        names = [place.name for place in self._places]
        for place in sorted(self._places, key=lambda place: not place.has_points):
            place.writers = names
            if not place.has_points:
                await self._operator.until(lambda s: s.record.master != "", _FORM_S)
            async with place.changing:
                place.install(self._release)
                await place.start()
        await self._operator.until(
            lambda s: len(s.members) == len(names) and s.record.acting is not None, _FORM_S
        )
        await asyncio.wait([arming], timeout=_FORM_S)  # the master may still wait for the replicas
        await _cancel([arming])
        await self._arming.settle()

    async def _take_down(self):
        self._doing = "reading everything back"
        for place in self._places:
            async with place.changing:
                await place.stop(leave=False)
        await self._history.read(self._servers.store)
        keys = {line["key"] for line in read_journals(self.directory) if line["kind"] == "wrote"}
        if keys:
            await self._operator.read_all_values(keys)

    # --- one round --------------------------------------------------------------------------------

    async def _round(self):
        upgrade = self._plan.upgrade(len(self._places))
        old, self._release = self._release, self._release.next
        driver = self._driver(upgrade) if upgrade.driven else None
        driving = asyncio.create_task(driver.run() if driver else _nothing())
        arming = asyncio.create_task(self._arming.run() if self._with_points else _nothing())
        try:
            self._doing = "under faults"
            await self._upgrade_under_faults(upgrade, old, driver)
            # Most of a raise is still to come: here nodes only stop at crash points.
            self._doing = "finishing"
            ended = await self._completed(_CRASH_POINTS_S)
        finally:
            await _cancel([arming])
            await self._arming.settle()
        if not ended:
            await self._finish()
        await _cancel([driving])

    def _driver(self, upgrade):
        half = len(self._places) // 2 if upgrade.rolled_back else 0
        version = self._release.version
        if upgrade.failures and self._with_points:  # chance alone seldom makes use of them
            self._places[-1].spoil_installation()
        return Driver(self._operator, self._journal, version, upgrade.failures, half)

    async def _upgrade_under_faults(self, upgrade, old, driver):
        held = upgrade.hold_s is not None
        holding = asyncio.create_task(self._operator.hold(upgrade.hold_s)) if held else None
        storm = asyncio.create_task(self._storm() if self._with_faults else _nothing())
        try:
            if driver is not None:
                with suppress(TimeoutError):
                    await asyncio.wait_for(driver.all_have_it(), _DRIVEN_UNDER_FAULTS_S)
            elif upgrade.rolled_back:
                half = upgrade.order[: len(self._places) // 2]
                await self._install(upgrade, self._release, half)
                await self._noticed(lambda record: record.upgrade is not None)
                await self._install(upgrade, old, half)
                self._journal.write("rolled back", version=self._release.version)
                await self._noticed(lambda record: record.upgrade is None)
            if driver is None:
                await self._install(upgrade, self._release, upgrade.order)
            await asyncio.sleep(upgrade.rest_s)
        finally:
            await _cancel([storm])
        if holding is not None:
            await self._without_ghosts(holding)
            if not upgrade.hold_s:
                await self._without_ghosts(asyncio.create_task(self._operator.release()))

    async def _noticed(self, is_so):
        """Give the cluster some time to commit what has changed, by a master with crash points."""
        resigning = asyncio.create_task(self._keep_agents_from_leading())
        with suppress(AssertionError):
            await self._operator.until(lambda s: is_so(s.record), _NOTICED_WITHIN_S)
        await _cancel([resigning])

    async def _keep_agents_from_leading(self):
        while True:
            for place in self._places:
                if not place.has_points:
                    place.running.tell(do="resign")
            await asyncio.sleep(_RESIGN_AGAIN_S)

    async def _without_ghosts(self, commanding):
        """What is commanded once the faults are over: ghosts may keep the store in doubt."""
        try:
            while not commanding.done():
                await asyncio.wait([commanding], timeout=_GHOSTS_AFTER_S)
                await self._exclude_ghosts()
            await commanding
        finally:
            commanding.cancel()

    async def _exclude_ghosts(self):
        await self._operator.exclude_ghosts({place.name for place in self._places})

    async def _install(self, upgrade, release, order):
        for index in order:
            place = self._places[index]
            async with place.changing:
                await _install_one(place, release, upgrade.ways[index])
            await asyncio.sleep(upgrade.gaps_s[index])
            if self.spares_nodes:
                await self._operator.until_serving(place.name, release.version)

    async def _storm(self):
        """Faults until cancelled; every fault that began comes to its end."""
        running = set()
        try:
            while True:
                fault = self._plan.fault()
                task = asyncio.create_task(self._faults.inject(fault))
                running.add(task)
                await asyncio.sleep(fault.gap_s)
        finally:
            await asyncio.gather(*running)

    async def _completed(self, timeout_s):
        """Has the upgrade ended by then?"""
        with suppress(AssertionError):
            await self._operator.completed(self._release.version, timeout_s)
            return True
        return False

    async def _finish(self):
        """The upgrade must end by itself; only ghosts are for the operator.

        On a busy machine it may take its time, as long as something happens.
        """
        began_s = changed_s = now_s()
        known = None
        while now_s() < min(changed_s + FINISH_S, began_s + _FINISH_MAX_S):
            await self._exclude_ghosts()
            if await self._completed(_GHOSTS_AFTER_S):
                return
            found = await self._operator.snapshot()
            now = None if found is None else (found.record, found.members_revision)
            known, changed_s = now, changed_s if now == known else now_s()
        self._stuck(f"{self._release.version}: {await self._operator.snapshot()}")

    def _stuck(self, why):
        """A violation; nothing that comes after it would say more."""
        self._journal.write("stuck", why=why)
        self.interrupted.set()


async def _install_one(place, release, way):
    """In place only upwards: going back is a restart, so that nobody is told it too late."""
    goes_back = place.installed.number > release.number
    if way == "in place" and not goes_back and place.knows(release):
        place.upgrade_in_place(release)
        return
    if way == "killed":
        await place.kill()
    else:
        await place.stop(leave=False)
    place.install(release)
    await place.start()


async def _nothing():
    await asyncio.Event().wait()


async def _cancel(tasks):
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, Exception):
            raise result
