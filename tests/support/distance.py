"""Makes a local server seem far away, for tests and benchmarks.

The proxy runs in a thread, so that a busy event loop of the caller does not add to the delay.
"""

from __future__ import annotations

import asyncio
import selectors
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from urllib.parse import urlsplit

from tests.support.proxy import Proxy

_HOST = "127.0.0.1"
_EPOLL_STEP_S = 0.001


class _PunctualSelector(selectors.EpollSelector):
    """epoll rounds up to a millisecond, and select fails with over a thousand open files."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout and timeout <= _EPOLL_STEP_S:
            time.sleep(min(timeout, _EPOLL_STEP_S / 10))
        return super().select(timeout and timeout - _EPOLL_STEP_S)


@contextmanager
def distant_port(port: int, round_trip_s: float) -> Iterator[int]:
    """Yield a port that leads to another local port with a delay; without one, that port itself."""
    if not round_trip_s:
        yield port
        return
    proxy = Proxy((_HOST, port), round_trip_s)
    with closing(asyncio.SelectorEventLoop(_PunctualSelector())) as loop:
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        asyncio.run_coroutine_threadsafe(proxy.__aenter__(), loop).result()
        try:
            yield proxy.port
        finally:
            asyncio.run_coroutine_threadsafe(proxy.__aexit__(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()


@contextmanager
def distant_url(url: str, round_trip_s: float) -> Iterator[str]:
    """Yield a URL that leads to a local server with a delay; without one, that URL itself."""
    if not round_trip_s:
        yield url
        return
    port = urlsplit(url).port
    assert port is not None
    with distant_port(port, round_trip_s) as relayed:
        yield url.replace(f"{_HOST}:{port}", f"{_HOST}:{relayed}")
