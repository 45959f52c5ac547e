"""A node starts and stops beside forked processes, and under a clock that stands still."""

import socket
import subprocess
import sys

from tests.support.waiting import WAIT_S

KILLED = """
import os, sys, peerupgrade
from peerupgrade.integrations.prefork import worker_settings
given = dict(zip(("state_dir", "listen", "gossip"), sys.argv[1:]))
settings = peerupgrade.Settings(name="a", installed="1", quarantine_s=0, lock_ttl_s=1, **given)
node = peerupgrade.Node(worker_settings(settings))
node.start_in_thread()
if os.fork() == 0:
    print(node.settings.name, flush=True)
    os.read(0, 1)
os._exit(0)
"""

FROZEN = """
import asyncio, time, peerupgrade
time.time = time.monotonic = lambda: 1.6e9
time.time_ns = lambda: 16 * 10**17
node = peerupgrade.Node(peerupgrade.Settings(standalone=True, changes=["cents"]))
async def main():
    async with node:
        await node.wait_migrated("cents")
asyncio.run(main())
node.start_in_thread()
"""


def test_an_orphan_holds_no_lock_and_no_port(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as a, socket.create_server(("127.0.0.1", 0)) as b:
        addresses = [f"127.0.0.1:{free.getsockname()[1]}" for free in (a, b)]
    command = [sys.executable, "-c", KILLED, str(tmp_path), *addresses]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as first:
        assert first.stdout.readline() == b"a-1\n"
        first.wait(WAIT_S)
        assert subprocess.check_output(command, input=b"", timeout=WAIT_S) == b"a-1\n"


def test_a_standalone_node_starts_and_stops_under_a_frozen_clock():
    subprocess.run([sys.executable, "-c", FROZEN], check=True, timeout=WAIT_S)


STOPPED = """
import os, sys, time, peerupgrade
from contextvars import Context
node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="1", state_dir=sys.argv[1]))
node.start_in_thread()
reading, writing = os.pipe()
if os.fork() == 0:
    with node.guard_sync():
        os.write(writing, b".")
        while node.is_running:
            time.sleep(0.01)
        Context().run(node.is_active, "1")  # as in another thread
    os._exit(0)
os.read(reading, 1)
print("stops", file=sys.stderr)
node.stop_thread()
os.wait()
"""


def test_an_orderly_stop_logs_no_warning_while_a_child_finishes_its_work(tmp_path):
    command = [sys.executable, "-c", STOPPED, str(tmp_path)]
    output = subprocess.check_output(command, stderr=subprocess.STDOUT, timeout=WAIT_S)
    assert output.endswith(b"stops\n")
