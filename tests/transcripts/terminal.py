"""Runs the real command line against simulated nodes, in simulated time.

Theory of operation: nothing of the product is replaced, only what it gets from the standard
library. `asyncio.run` uses an event loop that runs the simulator instead of sleeping, and the
clocks of `time` show the simulator's time. That loop answers a connection to a node's port with a
pair of sockets, at whose other end the real HTTP server runs. It refuses every other connection.
"""

import asyncio
import errno
import io
import socket
from contextlib import ExitStack, redirect_stderr, redirect_stdout
from functools import partial
from itertools import groupby
from unittest.mock import patch

from aiohttp import web

from peerupgrade.api.server import make_app
from peerupgrade.api.tokens import Scope, Token
from peerupgrade.cli import main
from peerupgrade.testing.virtual_time import JumpingSelector, VirtualTimeLoop
from tests.transcripts.cluster import BEGIN_MS

TOKEN = "the-token-of-all-simulated-nodes"
STDOUT, STDERR = "  ", "! "  # how the lines of each stream begin in a transcript
_PATIENCE_S = 600.0  # then the operator presses Ctrl-C


class _Selector(JumpingSelector):
    has_sockets = False  # a pair of sockets delivers at once, so nothing is ever under way

    def __init__(self, agenda):
        super().__init__()
        self._agenda, self.is_woken = agenda, lambda: False

    @property
    def now_s(self):
        return self._agenda.now_s

    def rest(self, timeout_s):
        self._agenda.run_until(self.now_s + timeout_s, self.is_woken)


class _Loop(VirtualTimeLoop):
    """`view_at` returns the `NodeView` that listens at a port, or None."""

    def __init__(self, agenda, view_at):
        selector = _Selector(agenda)
        super().__init__(selector)
        selector.is_woken = lambda: bool(self._ready)
        self._view_at, self._servers = view_at, []

    async def create_connection(self, protocol_factory, host=None, port=None, **_):
        view = self._view_at(port)
        if view is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "no simulated node listens there")
        runner = next((runner for known, runner in self._servers if known is view), None)
        if runner is None:
            app = make_app(view, [Token(TOKEN.encode(), Scope.ADMIN)], loopback=True)
            runner = web.AppRunner(app, access_log=None, handler_cancellation=True)
            await runner.setup()
            self._servers.append((view, runner))
        ours, theirs = socket.socketpair()
        await self.connect_accepted_socket(runner.server, theirs)
        return await super().create_connection(protocol_factory, sock=ours)

    async def stop_servers(self):
        for _, runner in self._servers:
            await runner.cleanup()


def _run(agenda, view_at, command):
    async def patiently():
        async with asyncio.timeout(_PATIENCE_S):
            return await command

    with asyncio.Runner(loop_factory=partial(_Loop, agenda, view_at)) as runner:
        ends_s = agenda.now_s + _PATIENCE_S
        try:
            return runner.run(patiently())
        except TimeoutError:
            if agenda.now_s < ends_s:
                raise
            raise KeyboardInterrupt from None
        finally:
            runner.run(runner.get_loop().stop_servers())


class _Stream(io.TextIOBase):
    """Adds what is written to a list that both streams share, so that their order is kept."""

    encoding = "utf-8"

    def __init__(self, mark, written):
        self._mark, self._written = mark, written

    def write(self, text):
        if text:
            self._written.append((self._mark, text))
        return len(text)


def run_command(words, agenda, view_at, login):
    """Run a command as USER@HOST, in a pipe; return its exit code and its marked lines."""
    user, host = login.split("@")
    replaced = {
        "asyncio.run": partial(_run, agenda, view_at),
        "time.monotonic": lambda: agenda.now_s,
        "time.time": lambda: BEGIN_MS / 1000 + agenda.now_s,
        "time.time_ns": lambda: BEGIN_MS * 10**6 + int(agenda.now_s * 10**9),
        "getpass.getuser": lambda: user,
        "socket.gethostname": lambda: host,
        "sys.stdin": io.StringIO(),
    }
    written = []
    with ExitStack() as stack:
        for name, replacement in replaced.items():
            stack.enter_context(patch(name, replacement))
        stack.enter_context(redirect_stdout(_Stream(STDOUT, written)))
        stack.enter_context(redirect_stderr(_Stream(STDERR, written)))
        code = main(words)
    return int(code), [
        f"{mark}{line}".rstrip()
        for mark, parts in groupby(written, key=lambda part: part[0])
        for line in "".join(text for _, text in parts).splitlines()
    ]
