"""Every supported server is crossed with what a release can do. Does its change become active?

A healthy worker of the new release runs throughout. So a change stays inactive only if the cluster
has seen what the server did, and never for lack of a master.
"""

import asyncio
import os
import signal
import time
from contextlib import suppress
from dataclasses import replace
from uuid import uuid4

import pytest
from aiohttp import ClientError

from peerupgrade import Node, Settings
from tests.integrations.test_servers import SERVERS, Server, by_http, by_input, run, store
from tests.support.process import send_signal
from tests.support.waiting import WAIT_S, until

__all__ = ["store"]

TIMES = {"bake_s": 1, "lease_s": 3, "quarantine_s": 0}
GOOD = ("healthy", "scaled by SIGTERM", "recycled")
BAD = ("failed startup", "exit 1", "killed again and again", "only errors")
MORE_SERVERS = [
    Server("uvicorn", "with a thread", "uvicorn asgi_with_tasks:app --port {port}"),
    Server("aiohttp", "", "python aiohttp_site.py {port}"),
    *(
        Server("daemon", method, f"python daemon.py {method}", by_input)
        for method in ("spawn", "forkserver")
    ),
]
RECYCLING = {
    "uvicorn --workers": "--limit-max-requests 3",
    "gunicorn": "--max-requests 3",
    "uWSGI": "--max-requests 3 --min-worker-lifetime 1",
    "Celery prefork": "--max-tasks-per-child 3",
    "RQ": "",  # these two have a new child for each job
    "daemon": "",
}
IN_CI = {"daemon forkserver, scaled by SIGTERM", "gunicorn sync --preload, only errors"}


def cells():
    for server in SERVERS + MORE_SERVERS:
        title = f"{server.name} {server.mode}".strip()
        for conduct in GOOD + BAD:
            options = (
                RECYCLING.get(title, RECYCLING.get(server.name)) if conduct == "recycled" else ""
            )
            if options is None or (conduct == "exit 1" and server.name == "uWSGI"):
                continue  # it has no such option; and uWSGI lets no Python code choose its status
            # The guide lists these two among the things that cannot be seen.
            has_no_middleware = conduct == "only errors" and server.send is not by_http
            never_joins = conduct == "failed startup" and title == "uWSGI"
            name = f"{title}, {conduct}"
            yield pytest.param(
                replace(server, command=f"{server.command} {options}"),
                conduct,
                conduct in GOOD or has_no_middleware or never_joins,
                id=name,
                marks=() if name in IN_CI else pytest.mark.trial,
            )


async def live(app, conduct, is_decided):
    """Let one container do what its release does, until it ends or the verdict is known."""
    if conduct == "failed startup":
        await until((app.home / "failed").exists)
    elif conduct in ("healthy", "recycled", "only errors"):
        await app.ask("gates")
        while not is_decided():
            with suppress(ClientError):  # a recycled worker may drop a connection
                await app.ask("fail" if conduct == "only errors" else "gates")
            await asyncio.sleep(0.1)
        return
    else:
        await app.ask("gates")
        await asyncio.sleep(1)  # for the other workers
    if conduct == "killed again and again":
        return
    if conduct == "exit 1":
        os.killpg(app.process.pid, signal.SIGURG)
    if conduct in BAD:
        with suppress(TimeoutError):  # some servers would replace their workers for ever
            await asyncio.wait_for(app.process.wait(), 2)
    send_signal(app.process, signal.SIGTERM)
    if conduct in BAD and app.server.name == "gunicorn":
        # A worker that was just forked can miss that signal. It would then run for 30 seconds
        # without a crash, and the bake time would rightly end.
        try:
            await asyncio.wait_for(app.process.wait(), 5)
        except TimeoutError:
            with suppress(ProcessLookupError):
                os.killpg(app.process.pid, signal.SIGTERM)
    await until(lambda: app.process.returncode is not None)


@pytest.mark.asyncio
@pytest.mark.parametrize(("server", "conduct", "becomes_active"), list(cells()))
async def test_the_verdict(server, conduct, becomes_active, store, tmp_path):
    def member(*changes, bake_s=0):
        times = TIMES | {"lease_s": 900, "bake_s": bake_s}
        return Node(Settings(store=store, cluster="shop", ephemeral=True, changes=changes, **times))

    async def container(is_decided):
        async with run(server, tmp_path / uuid4().hex, store, store, TIMES, conduct) as app:
            await live(app, conduct, is_decided)

    async with member("note-titles") as previous:
        began_s = time.monotonic()
        await container(lambda: True)
        # However slow the machine is, several containers must fit into one bake time.
        bake_s = 3 * (time.monotonic() - began_s + TIMES["lease_s"])
        async with member("note-titles", "cents", bake_s=bake_s) as worker:
            await previous.stop()
            deadline_s = time.monotonic() + 1.3 * bake_s + WAIT_S * becomes_active

            def is_decided():
                return worker.is_active("cents") or time.monotonic() > deadline_s

            while not is_decided():
                await container(is_decided)
            report = await worker.operations.report()
            assert worker.is_active("cents") == becomes_active, report.blockers
