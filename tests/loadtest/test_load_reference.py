"""The load test agrees with delays that are known, also across real hosts with sshd."""

import json
import shutil
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.loadtest.store import parent_directory
from tests.loadtest.running import load_test, with_code
from tests.support.distance import distant_url
from tests.support.hosts import ROUTER, Host, can_make_hosts
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.trial,
    pytest.mark.skipif(not can_make_hosts(), reason="needs the right to create namespaces"),
]

AHEAD = "unshare --time --fork --monotonic {host} --boottime {host}"
TRIP_MS, SLOW_MS = 150, 500  # a tenth of three trips is twice the 20 ms that the nodes compute
WITHOUT_DISK = "from peerupgrade.loadtest import store; store._DISK = store._MEMORY"


@pytest.mark.alone
@pytest.mark.asyncio
async def test_known_delays_are_reported_within_a_tenth_although_a_clock_is_off(tmp_path):
    """A switch takes three round trips, and its confirmation another one.

    The store and the nodes save their state in memory, because the time of a disk is not known.
    """
    words = "--scenario steady,slow-nodes --nodes 6 --versions 2 --processes 1 --hosts 3600,0"
    env = with_code(tmp_path, WITHOUT_DISK)
    with TemporaryDirectory(dir=parent_directory(on_disk=False)) as memory:
        async with EmbeddedServer(Path(memory) / "store", tcp=True) as server:
            with distant_url(server.url, TRIP_MS / 1000) as url:
                found = load_test(words, "--launcher", AHEAD, "--store", url, env=env)
    assert found["conditions"]["state_in_memory"]
    steady, slow = found["scenarios"]
    callback, blocked = (measured["times_ms"]["switched"] for measured in slow["raises"])
    measured_and_known = [
        (steady["times"]["switched"]["median_ms"], 3 * TRIP_MS),
        (steady["times"]["confirmed"]["median_ms"], 4 * TRIP_MS),
        (callback["n0000"], 3 * TRIP_MS + SLOW_MS),
        (callback["n0001"], 3 * TRIP_MS),
        (blocked["n0001"], 3 * TRIP_MS + SLOW_MS),
    ]
    print(measured_and_known, found["conditions"])
    for measured_ms, known_ms in measured_and_known:
        assert measured_ms == pytest.approx(known_ms, rel=0.1)
    offset_ms = found["conditions"]["clock_offsets_ms"]["3600"]
    assert offset_ms == pytest.approx(3_600_000, abs=found["conditions"]["clock_error_ms"])
    assert not steady["is_machine_bound"]


@pytest.mark.skipif(not Path("/usr/sbin/sshd").exists(), reason="apt install openssh-server")
@pytest.mark.skipif(not shutil.which("redis-server"), reason="apt install redis-server")
def test_all_scenarios_run_on_three_hosts_through_sshd(tmp_path):
    addresses = [f"192.0.2.{number}" for number in (1, 2, 3)]
    ssh = tmp_path / "ssh"  # the real one would read the keys of whoever runs this test
    ssh.write_text(
        f"#!/bin/sh\nexec {shutil.which('ssh')} -F none -i {tmp_path}/key -o LogLevel=ERROR"
        f' -o StrictHostKeyChecking=no -o UserKnownHostsFile={tmp_path}/known "$@"\n'
    )
    ssh.chmod(0o700)
    sshd = (
        f"/usr/sbin/sshd -D -e -f /dev/null -h {tmp_path}/key -o PidFile=none -o StrictModes=no"
        f" -o AuthorizedKeysFile={tmp_path}/key.pub"
    )
    with ExitStack() as stack:
        router = stack.enter_context(closing(Host("router", tmp_path)))
        router.run("mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f key")
        router.start("redis-server --save '' --requirepass secret-word", "store.log")
        for hours, address in enumerate(addresses):
            host = stack.enter_context(closing(Host(f"h{hours}", tmp_path)))
            host.connect(router, address)
            host.start(f"{AHEAD.format(host=hours * 3600)} {sshd}", "sshd.log")
        wait_until(lambda: (tmp_path / "sshd.log").read_text().count("listening on 0.0.0.0") == 3)
        command = (
            f"PATH={tmp_path}:$PATH PEERUPGRADE_STORE=redis://:secret-word@{ROUTER}"
            f" peerupgrade load-test --scenario all --nodes 12 --versions 2 --processes 1"
            f" --hosts {','.join(addresses)}"
        )
        assert "host 192.0.2.4 cannot" in router.run(f"{command},192.0.2.4", status=6)
        router.run(f"{command} --json >results.json")
        assert router.run("REDISCLI_AUTH=secret-word redis-cli dbsize").strip() == "0"
    found = json.loads((tmp_path / "results.json").read_text())
    offsets_ms = found["conditions"]["clock_offsets_ms"]
    assert [round(offsets_ms[address] / 1000) for address in addresses] == [0, 3600, 7200]
    assert [one["times"]["heard"]["samples"] for one in found["scenarios"]] == [22] * 6
