"""Three agents under load get each kind of bad release, and then a good one."""

import asyncio
import signal
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from benchmarks.load import Load
from peerupgrade.errors import ExitCode
from tests.support.ports import free_port
from tests.support.waiting import eventually, until

pytestmark = [pytest.mark.asyncio, pytest.mark.trial]

NAMES = "abc"
SERVER = Path(__file__).with_name("flawed.py")
STEPS = """
cd "$(dirname "$0")"
name=$PEERUPGRADE_NAME version=$PEERUPGRADE_VERSION
case $PEERUPGRADE_STEP in
drain) echo yes > $name.drained ;;
install)
    echo yes > $name.partial
    echo $version > $name.version
    while grep -qs "is half installed" $version.flaw; do sleep 0.1; done
    : > $name.partial ;;
verify) ! grep -qs "fails its verify step" $version.flaw ;;
undrain) : > $name.drained; echo $name >> $version.order ;;
esac
"""


class Service:
    """The programs of three agents, as clients behind a load balancer see them."""

    def __init__(self, agents, takes_over):
        self.agents, self.home, self.takes_over = agents, agents.directory, takes_over
        self.ports = {name: free_port() for name in NAMES}
        (self.home / "steps.sh").write_text(STEPS)

    def start(self, name):
        address = f"127.0.0.1:{self.ports[name]}"
        steps = ("drain", "install", "verify", "undrain")
        self.agents.start(
            name,
            bootstrap_expect="3",
            run=f"{sys.executable} -S {SERVER} {self.home} {self.ports[name]} {{version}}",
            health_url=f"http://{address}/health",
            health_interval_s="0.5",
            step_timeout_s="20",
            notify_command=f"sh -c 'echo \"$PEERUPGRADE_TEXT\" >> {self.home}/told'",
            **{f"{step}_command": f"sh {self.home}/steps.sh" for step in steps},
            **({"run_listen": address} if self.takes_over else {}),
        )

    def read(self, file):
        return (self.home / file).read_text() if (self.home / file).exists() else ""

    def spoil(self, version, flaw, hosts=NAMES):
        (self.home / f"{version}.hosts").write_text(hosts)
        (self.home / f"{version}.flaw").write_text(flaw)

    def in_service(self):
        return [name for name in NAMES if not self.read(f"{name}.drained")]

    async def answers(self):
        """Return the release of each program that gets requests and answers them."""
        while True:
            names = self.in_service()
            asked = (Load(f"127.0.0.1:{self.ports[name]}").ask() for name in names)
            found = await asyncio.gather(
                *(asyncio.wait_for(one, 3) for one in asked), return_exceptions=True
            )
            if names == self.in_service():  # else the answers are of different moments
                return [one for one in found if isinstance(one, str)]

    async def serves(self, version):
        return await self.answers() == [version] * 3

    @asynccontextmanager
    async def keeps(self, lowest, then):
        """Assert the lowest number of programs that serve, and the release that all end with."""
        counts = []

        async def count():
            while True:
                counts.append(len(await self.answers()))
                await asyncio.sleep(0.02)

        async with asyncio.TaskGroup() as group:
            clients = [group.create_task(count()) for _ in range(4)]
            yield
            for client in clients:
                client.cancel()
        # A takeover that fails at once can be over between two counts.
        assert min(counts) >= lowest if self.takes_over else min(counts) == lowest
        assert await self.answers() == [then] * 3

    async def begin(self, version, *words):
        async def all_are_healthy():
            members = (await self.agents.members("a")).values()
            health = [(one["health"]["state"], one["health"]["note"]) for one in members]
            return health == [("healthy", "")] * 3

        await eventually(all_are_healthy)
        options = ("--on-unhealthy", "all", "--soak", "2s", *words)
        code, _, said = await self.agents.ask("a", "upgrade", "start", version, *options)
        assert code == ExitCode.OK, said

    async def outcome(self, asked="a"):
        code, answer, said = await self.agents.ask(asked, "upgrade", "status", "--timeout", "3m")
        assert answer["rollout"] is None, said
        return code, answer["last_rollout"]["outcome"]


@pytest.mark.parametrize("takes_over", [False, True], ids=["run", "run_listen"])
async def test_bad_releases_cost_no_more_than_the_budget(agents, takes_over):
    service = await three_at_1_0(agents, takes_over)
    rolled_back, done = (ExitCode.NOT_SETTLED, "rolled back"), (ExitCode.OK, "done")

    for version, flaw, hosts, lowest in [
        ("1.1", "exits", NAMES, 2),
        ("1.2", "is never healthy", NAMES, 2),
        ("1.3", "fails its verify step", NAMES, 2),
        ("1.4", "exits", "c", 2),
        ("1.5", "breaks the old nodes", NAMES, 1),  # that is the release's own doing
    ]:
        service.spoil(version, flaw, hosts)
        async with service.keeps(lowest, then="1.0"):
            await service.begin(version)
            assert await service.outcome() == rolled_back, flaw
    await until(lambda: service.read("told").count("all are rolled back") >= 5)

    # This release exits later, on the node that has run it longest.
    async with service.keeps(2, then="1.0"):
        await service.begin("1.6", "--bake", "1h")
        await eventually(lambda: service.serves("1.6"))
        service.spoil("1.6", "exits", service.read("1.6.order")[0])
        assert await service.outcome() == rolled_back

    service.spoil("2.0", "is half installed")
    async with service.keeps(2, then="2.0"):
        await service.begin("2.0")
        await until(lambda: any("2.0" in service.read(f"{name}.version") for name in NAMES))
        (name,) = set(NAMES) - set(service.in_service())
        agents.signal(name, signal.SIGKILL)
        service.start(name)
        service.spoil("2.0", "")
        assert await service.outcome(min(set(NAMES) - {name})) == done

    for version, flaw in [("3.0", "starts slowly"), ("4.0", "")]:
        service.spoil(version, flaw, "b")
        async with service.keeps(2, then=version):
            await service.begin(version)
            assert await service.outcome() == done


async def three_at_1_0(agents, takes_over):
    service = Service(agents, takes_over)
    for name in NAMES:
        service.start(name)
    await agents.formed(*NAMES)
    await eventually(lambda: service.serves("1.0"))
    return service


@pytest.mark.parametrize("takes_over", [False, True], ids=["run", "run_listen"])
async def test_the_way_back_ends_an_outage_of_something_shared(agents, takes_over):
    service = await three_at_1_0(agents, takes_over)
    await service.begin("1.1", "--bake", "1h")
    await eventually(lambda: service.serves("1.1"))
    service.spoil("1.1", "leaks connections")
    assert await service.outcome() == (ExitCode.NOT_SETTLED, "rolled back")
    assert await service.serves("1.0")

    await service.begin("2.0")
    assert await service.outcome() == (ExitCode.OK, "done")
    await agents.nothing_blocks("a")
    service.spoil("2.0", "leaks connections")
    code, _, said = await agents.ask("a", "rollback", "--yes", "--wait", "--timeout", "3m")
    assert code == ExitCode.OK, said
    assert await service.serves("1.0")


async def test_the_old_release_serves_after_a_restart_during_a_failed_takeover(agents):
    service = await three_at_1_0(agents, takes_over=True)
    service.spoil("2.0", "exits")
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", "--soak", "0s", "--wait")
    assert code == ExitCode.NOT_SETTLED, said
    (name,) = set(NAMES) - set(service.in_service())
    agents.signal(name, signal.SIGTERM)
    service.start(name)
    await eventually(lambda: service.serves("1.0"))
    service.spoil("2.0", "")

    async def is_retried():
        code, _, _ = await agents.ask(name, "upgrade", "retry", name)
        return code == ExitCode.OK

    await eventually(is_retried)
    assert await service.outcome() == (ExitCode.OK, "done")


async def test_a_rollback_waits_for_the_canary_that_was_stopped(agents):
    service = await three_at_1_0(agents, takes_over=False)
    await agents.ask("a", "upgrade", "start", "2.0", "--canary", "1", "--wait")
    (name,) = service.read("2.0.order").split()
    other = min(set(NAMES) - {name})
    agents.signal(name, signal.SIGTERM)
    await until(lambda: agents.running[name].poll() is not None)
    code, _, said = await agents.ask(other, "upgrade", "abort", "--rollback")
    assert code == ExitCode.OK, said
    _, answer, _ = await agents.ask(other, "why")
    assert ("expected_back", name) in [(one["code"], one["subject"]) for one in answer["blockers"]]
    service.start(name)
    assert (await service.outcome(other))[1] == "rolled back"
    assert await service.serves("1.0")
