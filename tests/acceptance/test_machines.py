"""Three machines and one Redis upgrade a web service under load, as the guide describes it.

The service, its client and its steps are those of the page `services`, and the machines are set up
as the page `deploy` says. No time limit or interval of the product is shortened.
"""

import ast
import json
import os
import shutil
import tomllib
from contextlib import ExitStack, closing

import pytest

from tests.guide.blocks import blocks
from tests.support.hosts import ROUTER, Host, can_make_hosts
from tests.support.waiting import wait_until

STORE = f"redis://:password@{ROUTER}:6379"
NAMES = ("n1", "n2", "n3")


class Machines:
    """Three hosts with an agent each. The store and the client are on the router."""

    def __init__(self, directory, stack):
        self.directory = directory
        self.router = stack.enter_context(closing(Host("store", directory)))
        self.hosts = {name: stack.enter_context(closing(Host(name, directory))) for name in NAMES}
        for name, host in self.hosts.items():
            host.connect(self.router, f"192.0.2.{name[1]}")
        self.router.start("exec redis-server --requirepass password --save ''", "store.log")

    def install(self, *, gossips):
        files = {block.file: block.text for block in blocks("services") if block.file}
        files["web.py"] = files["web.py"].replace("127.0.0.1", "0.0.0.0")
        files["client.py"] = files["client.py"].replace("127.0.0.1", "192.0.2.{name[1:]}")
        for name in ("web.py", "client.py", "steps.sh"):
            (self.directory / name).write_text(files[name])
        assert "7946" in self.hosts["n1"].run(f"peerupgrade init --store {STORE}")
        settings = self.directory / "peerupgrade.toml"
        written = settings.read_text()
        (promised,) = [block.text for block in blocks("deploy") if STORE in block.text]
        assert tomllib.loads(written) == tomllib.loads(promised)
        if not gossips:
            written = written.replace("gossip_between_machines = true", "")
        settings.write_text(files["node.toml"] + written)
        (self.directory / "ready").mkdir()
        for name, host in self.hosts.items():
            host.run(f"echo 1.0 >{name}.version; touch ready/{name}; peerupgrade node --check")
            self.boot(name)
        wait_until(self.are_all_healthy)

    def boot(self, name):
        probe = f"PEERUPGRADE_HEALTH_URL=http://127.0.0.1:800{name[1]}/"
        self.hosts[name].start(f"export {probe}; exec peerupgrade node", f"{name}.log")

    def ask(self, command, name="n1"):
        """Return the answer of a host's own node, which is empty while that does not run."""
        script = f"peerupgrade {command} --node {name} -o json 2>/dev/null"
        return json.loads(self.hosts[name].run(script, status=None) or "{}")

    def are_all_healthy(self):
        members = self.ask("members").get("members", ())
        return [(one["health"] or {}).get("state") for one in members] == ["healthy"] * 3

    @property
    def installed(self):
        return [(self.directory / f"{name}.version").read_text().strip() for name in NAMES]

    @property
    def answers(self):
        """The kinds of answers that the client has counted, including failures."""
        lines = (self.directory / "client.log").read_text().split("\n")[:-1]
        return set(ast.literal_eval(lines[-1])) if lines else set()

    def lose(self, name):
        """Let a host vanish without a last packet, after the load balancer has given it up."""
        self.router.run(f"rm ready/{name}; sleep 1; ip rule add from 192.0.2.{name[1]} blackhole")
        self.hosts[name].run(f"ip rule add to {ROUTER} blackhole")
        self.hosts[name].kill()

    def repair(self, name):
        self.router.run(f"ip rule delete from 192.0.2.{name[1]} blackhole")
        self.hosts[name].run(f"ip rule delete to {ROUTER} blackhole")
        self.boot(name)


@pytest.fixture
def machines(tmp_path_factory):
    if not (can_make_hosts() and shutil.which("redis-server")):
        lacking = pytest.fail if os.environ.get("TESTS_REQUIRE_PROGRAMS") else pytest.skip
        lacking("it needs root, and: apt install iproute2 redis-server")
    directory = tmp_path_factory.mktemp("hosts")
    with ExitStack() as stack:
        yield Machines(directory, stack)
    for log in sorted(directory.glob("n?.log")):
        print(log.name, log.read_text(), sep="\n")


@pytest.mark.parametrize(
    "network",
    [
        pytest.param("default settings", marks=pytest.mark.trial(ci=True)),
        pytest.param("gossip", marks=pytest.mark.trial),
        pytest.param("UDP blocked", marks=pytest.mark.trial),
    ],
)
def test_an_upgrade_fails_no_request_and_a_dead_host_spends_the_budget(machines, network):
    n1, router = machines.hosts["n1"], machines.router
    if network == "UDP blocked":
        router.run("ip rule add ipproto udp blackhole")
    machines.install(gossips=network != "default settings")
    router.start("exec python3 client.py", "client.log")
    wait_until(lambda: machines.answers)

    n1.run("peerupgrade upgrade start 2.0 --soak 1s --on-unhealthy all --wait")
    assert (machines.installed, machines.ask("status")["acting"]) == (["2.0"] * 3, "2.0")
    for host in (*machines.hosts.values(), router):
        wait_until(lambda host=host: "All is well" in host.run("peerupgrade why", status=None))
    if network == "UDP blocked":
        for command in ("peerupgrade why", "peerupgrade doctor"):
            wait_until(lambda command=command: "firewall" in n1.run(command, status=None))
    else:
        others = "alive" if network == "gossip" else "unknown"
        wait_until(lambda: machines.ask("members")["members"][1]["gossip_state"] == others)
        assert machines.ask("why")["warnings"] == []

    machines.lose("n3")
    n1.run("peerupgrade upgrade start 2.1 --soak 1s")
    for host in (n1, router):  # the router has no node, so its commands ask the store
        assert "n3 is unreachable" in host.run("! peerupgrade slot take n2")
    wait_until(lambda: machines.ask("members", "n2")["members"][2]["state"] == "failed")
    wait_until(lambda: "budget_spent" in router.run("! peerupgrade why -o json"))
    assert machines.installed == ["2.0"] * 3
    assert machines.ask("members")["slots"] == []

    machines.repair("n3")
    n1.run("peerupgrade upgrade status --wait")
    assert machines.installed == ["2.1"] * 3
    assert machines.answers == {"release 1.0", "release 2.0", "release 2.1"}
