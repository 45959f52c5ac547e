"""Lets `upgrade start --queue` wait for the rollouts of other operators.

Theory of operation: the cluster keeps no queue. Each waiting command polls, and tries to start once
the way is clear; the store accepts only one of them, and the others wait again. A command that has
waited must not undo what has happened meanwhile. So it starts nothing beside a newer release, where
a start could amount to a rollback, nor a release that it has just seen being removed.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta

from peerupgrade.api.client import Client
from peerupgrade.api.outcome import Goal, outcome_of
from peerupgrade.api.structs.upgrade import Rollout, Upgrade
from peerupgrade.cli.options.target import Target
from peerupgrade.cli.options.versions import is_newer, is_same_build
from peerupgrade.cli.terminal import rollout_progress
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutOutcome
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import RefusedError

_UNDONE = (RolloutOutcome.ABORTED, RolloutOutcome.ROLLED_BACK)


class Queue:
    """The wait of one command that wants to roll out `version` within `timeout`."""

    def __init__(
        self, target: Target, client: Client, version: str, timeout: timedelta | None
    ) -> None:
        self._target, self._version = target, version
        self._wait = NodeWait(target, client, timeout)
        self._awaited: Rollout | None = None

    @property
    def time_left(self) -> timedelta | None:
        """What remains of the timeout; None if there is none."""
        return self._wait.time_left

    async def wait(self, is_same: Callable[[Rollout], bool]) -> bool:
        """Wait until no rollout runs but one that `is_same`; return False if the time is over.

        Raises:
            RefusedError: A start would undo what others have done.
        """

        async def look(client: Client) -> bool | None:
            upgrade = await client.upgrade()
            if upgrade.rollout is not None and is_same(upgrade.rollout):
                return True
            if await self._is_busy(client, upgrade):
                return None
            await self._check_nothing_newer(client)
            return True

        try:
            return await self._wait.asking(look)
        except TimeoutError:
            self._give_up()
            return False

    async def _is_busy(self, client: Client, upgrade: Upgrade) -> bool:
        """True while another rollout is in the way, whose progress is then printed."""
        awaited, running = self._awaited, upgrade.rollout
        if upgrade.is_outdated:
            return awaited is not None  # otherwise the start itself says what is wrong
        if awaited is not None and (running is None or running.id != awaited.id):
            await self._check_not_removed(client, awaited, upgrade)
        if running is None:
            # Its owner still waits for the switch, and may yet have to roll it back.
            return awaited is not None and outcome_of(Goal(awaited.id), upgrade) is None
        if awaited is None or running.id != awaited.id:
            print_message(f"waiting for {_title(running)}")
        elif running.kind is RolloutKind.DOWNGRADE:
            running = awaited  # only the first report shows which release the downgrade removes
        self._awaited = running
        self._print_progress(upgrade)
        return True

    def _print_progress(self, upgrade: Upgrade) -> None:
        text = rollout_progress.waiting_text(upgrade)
        if upgrade.rollout is not None and (pause := upgrade.rollout.pause) is not None:
            text = (
                f"that rollout is paused: {pause.reason}. This command waits until it is resumed"
                " or ended; see peerupgrade why"
            )
        self._wait.report(text)

    def _give_up(self) -> None:
        self._target.printed_json(self._wait.client)
        awaited = _title(self._awaited) if self._awaited is not None else "an answer"
        print_message(
            f"the time of --timeout is over while waiting for {awaited}, so the"
            f" rollout to {self._version} was not started"
        )

    async def _check_not_removed(self, client: Client, awaited: Rollout, upgrade: Upgrade) -> None:
        """Refuse to bring back the release that the awaited rollout has given up."""
        last, removed = upgrade.last_rollout, set[str]()
        if awaited.kind is RolloutKind.DOWNGRADE:
            removed = {member.installed for member in awaited.members} - {awaited.version}
        elif last is not None and last.id == awaited.id and last.outcome in _UNDONE:
            removed = {awaited.version}
        for release in removed:
            if await is_same_build(client, release, self._version):
                raise RefusedError(
                    f"{self._version} was rejected while this command waited for {_title(awaited)}",
                    rule=Rule.ABORTED,
                    hint="peerupgrade history says why; to try it again, repeat this command",
                )

    async def _check_nothing_newer(self, client: Client) -> None:
        members = (await client.members()).members
        for release in dict.fromkeys(member.installed for member in members):
            if release != self._version and await is_newer(client, release, self._version):
                names = [member.name for member in members if member.installed == release]
                raise RefusedError(
                    f"the newer release {release} is installed on {names_in_prose(names)}, so the"
                    f" rollout to {self._version} was not started",
                    rule=Rule.NOTHING_TO_DO,
                    hint=f"nothing needs to be done if {release} replaces {self._version}",
                )


def _title(rollout: Rollout) -> str:
    goal = rollout_progress.goal_text(rollout)
    what = goal if rollout.kind.keeps_versions else f"rollout {goal}"
    return f"the {what}, started by {plain(rollout.by)}"
