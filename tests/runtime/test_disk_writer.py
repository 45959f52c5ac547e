"""What is written to disks: one thing after another, and whoever waits is told."""

import asyncio
import threading
from types import SimpleNamespace

import pytest

from peerupgrade.core.messages.effects import Persist, PersistedState
from peerupgrade.runtime.driving.disk_writer import DirectWriter, DiskWriter
from peerupgrade.runtime.driving.driver import Driver, Ports

pytestmark = pytest.mark.asyncio


async def done(writer, work):
    """Have it done; why it failed, or None."""
    loop = asyncio.get_running_loop()
    future = loop.create_future()
    writer.submit(work, lambda error: loop.call_soon_threadsafe(future.set_result, error))
    return await asyncio.wait_for(future, 120)


async def test_one_thing_after_another_and_not_in_the_loop():
    writer, order = DiskWriter(), []
    gate = threading.Event()

    def first():
        gate.wait(120)
        order.append(("first", threading.current_thread()))

    def second():
        order.append(("second", threading.current_thread()))

    both = asyncio.gather(done(writer, first), done(writer, second))
    await asyncio.sleep(0.05)
    assert order == []
    gate.set()
    assert await both == [None, None]
    assert [name for name, _ in order] == ["first", "second"]
    assert {thread for _, thread in order} != {threading.current_thread()}


@pytest.mark.parametrize("make", [DiskWriter, DirectWriter])
async def test_nothing_is_reported_before_submit_returns(make):
    """The report is the next input of a core that still handles the last one."""
    reported = asyncio.Queue()
    make().submit(lambda: None, reported.put_nowait)
    assert reported.empty()
    assert await asyncio.wait_for(reported.get(), 120) is None


async def test_the_thread_ends_with_its_writer():
    writer, threads = DiskWriter(), []
    await done(writer, lambda: threads.append(threading.current_thread()))
    writer.close()
    await asyncio.to_thread(threads[0].join, 120)
    assert not threads[0].is_alive()


async def test_a_failed_probe_is_reported():
    writer = DiskWriter()

    def fails():
        raise OSError(28, "No space left on device")

    error = await done(writer, fails)
    assert isinstance(error, OSError)
    assert error.errno == 28
    assert await done(writer, lambda: None) is None


def _told_nobody(writer):
    async def leave():
        loop = asyncio.get_running_loop()
        gate = threading.Event()
        writer.submit(lambda: gate.wait(120) and None, lambda _: loop.call_soon_threadsafe(print))
        return gate

    asyncio.run(leave()).set()


async def test_a_loop_that_is_closed_by_then_ends_nothing():
    writer = DiskWriter()
    await asyncio.to_thread(_told_nobody, writer)
    assert await done(writer, lambda: None) is None


class _SlowDisk:
    """A disk that hangs until somebody mends it."""

    def __init__(self):
        self.begun, self.mended, self.saved = threading.Event(), threading.Event(), False

    def save(self, memory):
        del memory
        self.begun.set()
        self.mended.wait(120)
        self.saved = True


class _Quiet:
    """A core that has one thing to remember, and nothing else to say."""

    lock, config = SimpleNamespace(ttl_s=3), SimpleNamespace(lease_s=0)

    def handle(self, now, event):
        del now
        return [Persist(PersistedState())] if event is None else []


async def test_a_driver_that_is_closed_has_written_everything():
    disk = _SlowDisk()
    clock = SimpleNamespace(now_s=lambda: 0.0)
    ports = Ports(None, (), None, disk, clock)
    driver = Driver(_Quiet(), ports, SimpleNamespace(measured=None), None, lambda _: None)
    driver.feed(None)
    assert await asyncio.to_thread(disk.begun.wait, 5)
    closing = asyncio.create_task(driver.close())
    await asyncio.sleep(0.05)
    assert not closing.done()
    disk.mended.set()
    await asyncio.wait_for(closing, 120)
    assert disk.saved
