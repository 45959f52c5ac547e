"""What the agent reports to systemd; `tests/guide/templates` tries it with a real one."""

import asyncio
import os
import socket
from contextlib import suppress

import pytest

from peerupgrade.agent.notifying.service_manager import ServiceManager


@pytest.mark.asyncio
@pytest.mark.parametrize("abstract", [False, True])
async def test_it_reports_state_and_life(tmp_path, monkeypatch, abstract):
    address = f"@{tmp_path}/notify" if abstract else f"{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(address.replace("@", "\0"))
        receiver.settimeout(10)
        monkeypatch.setenv("NOTIFY_SOCKET", address)
        monkeypatch.setenv("WATCHDOG_USEC", "30000")
        manager = ServiceManager()
        assert not {"NOTIFY_SOCKET", "WATCHDOG_USEC"} & os.environ.keys()  # programs do not get it
        manager.notify(READY="1", STATUS="operates at 1.0")
        assert receiver.recv(999) == b"READY=1\nSTATUS=operates at 1.0"
        alive = asyncio.create_task(manager.keep_alive())
        said = [await asyncio.to_thread(receiver.recv, 999) for _ in range(4)]
        alive.cancel()
        assert said == [b"WATCHDOG_USEC=30000"] + [b"WATCHDOG=1"] * 3


@pytest.mark.asyncio
async def test_without_systemd_nothing_happens(monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    manager = ServiceManager()
    manager.notify(READY="1")
    await manager.keep_alive()  # ends at once


@pytest.mark.asyncio
async def test_readiness_is_repeated_until_the_queue_has_room(tmp_path, monkeypatch):
    address = f"{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(address)
        receiver.settimeout(10)
        monkeypatch.setenv("NOTIFY_SOCKET", address)
        manager, queued = ServiceManager(), 0
        with suppress(BlockingIOError):
            while True:
                with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
                    other.setblocking(False)
                    queued += other.sendto(b"x", address)
        manager.notify(READY="1", STATUS="starts")
        manager.notify(STATUS="operates")
        assert [receiver.recv(999) for _ in range(queued)] == [b"x"] * queued
        assert await asyncio.to_thread(receiver.recv, 999) == b"READY=1\nSTATUS=operates"
