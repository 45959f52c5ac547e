"""Finishes the work of a node that stops, and tells the store."""

from __future__ import annotations

import logging

from peerupgrade.core.messages.inputs import (
    Resign,
    SetAway,
    Stop,
)
from peerupgrade.runtime.driving.waiters import finishes_within
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.program.guards import (
    Guards,
)
from peerupgrade.settings import Settings

_log = logging.getLogger("peerupgrade")

# A worker's successor starts only after it has ended, so a worker waits just this long for a
# store that is silent, and for one that has already failed.
_HURRIED_S, _LAST_TRY_S = 2.0, 0.25
_QUICK_S = 1.0  # after a cancellation: once for running work, and once for the store
_RELEASE_S = 1.0  # for the release of the master's lock, which otherwise expires by itself


async def sign_off(
    connected: ConnectedNode, guards: Guards, settings: Settings, stop: Stop
) -> None:
    """Wait for running hooks and operations, then leave the cluster or report the node as away.

    All of that together may take `stop_timeout_s`.
    """
    driver, membership, now_s = (
        connected.driver,
        connected.core.membership,
        connected.ports.clock.now_s,
    )
    deadline_s = now_s() + settings.stop_timeout_s
    await finishes_within(driver.runner.finish_hook_thread(), settings.stop_timeout_s)
    _step_back(connected, settings, stop)
    if not await finishes_within(guards.wait_finished(None), deadline_s - now_s()):
        _log.warning(
            "%s: This node stops although operations still run after %.0f s (stop_timeout_s)."
            " The oldest is %s.",
            *(settings.name, settings.stop_timeout_s, guards.oldest(None, settings.name)),
        )
    driver.feed(stop)
    if membership.config.ephemeral or membership.config.linger_ms:

        def is_decided() -> bool:
            return driver.stopped.is_set() or membership.store_failed_s is not None

        await finishes_within(connected.waiters.until(is_decided), _HURRIED_S)
        await finishes_within(driver.wait_stopped(), _LAST_TRY_S)
        if membership.store_failed_s is not None:
            _log.info("%s: The store is down, so this node stops without leaving.", settings.name)
            return
    if await finishes_within(driver.wait_stopped(), max(1.0, deadline_s - now_s())):
        # Closing would cancel the release, and leave the cluster without a master for a while.
        await finishes_within(driver.finish_lock_calls(), min(_RELEASE_S, deadline_s - now_s()))
    else:
        _log.warning(
            "%s: The store did not confirm the stop, so the node is still a member and holds"
            " back upgrades. Start it again, or run: peerupgrade exclude %s --confirm-stopped"
            " --reason gone",
            *(settings.name, settings.name),
        )


async def sign_off_quickly(
    connected: ConnectedNode, guards: Guards, settings: Settings, stop: Stop
) -> None:
    """Complete a `sign_off` that was cancelled, unless some work of the program is still running.

    The process may go on, and a migration must not begin beside that work.
    """
    driver = connected.driver

    async def end_work() -> None:
        await connected.waiters.until(lambda: not connected.core.jobs.running)
        await driver.runner.finish_hook_thread()
        _step_back(connected, settings, stop)
        await guards.wait_finished(None)

    async def tell_store() -> None:
        driver.feed(stop)
        await driver.wait_stopped()
        await driver.finish_lock_calls()

    is_idle = driver.stopped.is_set() or await finishes_within(end_work(), _QUICK_S)
    if is_idle:
        await finishes_within(tell_store(), _QUICK_S)
    if stop.leave and not settings.lease_s and not driver.stopped.is_set():
        _log.warning(
            "%s: The stop was cancelled while %s, so the node may still be a member and hold back"
            " upgrades. Start it again, or run: peerupgrade exclude %s --confirm-stopped"
            " --reason gone",
            settings.name,
            "the store did not answer" if is_idle else "an operation, hook or job was running",
            settings.name,
        )


def _step_back(connected: ConnectedNode, settings: Settings, stop: Stop) -> None:
    connected.driver.feed(Resign())
    # A member that is away is kept even after its lease has ended. So a leaving node with a lease
    # is not marked as away, or it would stay a member if it were killed during the drain.
    if not (stop.leave and settings.lease_s):
        connected.driver.feed(SetAway(True))
