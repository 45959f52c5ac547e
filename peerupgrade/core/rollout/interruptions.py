"""Decides what follows an installation during which the node's process has ended (R66).

The version alone proves nothing: `git checkout && npm ci` changes it first, and dpkg does so before
it configures a package. So a step that was cut short is repeated. But many steps end by restarting
their own process, as the scripts of packages do, and those are complete. The process therefore
notes how each run of the step has ended.

It cannot always tell who has stopped it, because an operator's stop arrives as the same signal as
a restart that the step has requested. Then the step is repeated once. An operator's stop does not
recur, whereas the step's own request does.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.model.versions import Version


class Ending(StrEnum):
    """How one run of an install step has ended. The values are stored."""

    CRASH = "crash"  # nothing else was noted, as after a kill or a loss of power
    STOP = "stop"  # it was cut short by a stop that it may itself have caused
    OWN = "own"  # the step has ended or restarted its own process
    FINISHED = "finished"  # it has succeeded, but the process has ended before it could go on


def was_install_completed(
    progress: TurnProgress,
    installed: Version,
    endings: Sequence[Ending] = (),
    *,
    is_running: bool = False,
) -> bool | None:
    """Return False if an interrupted installation must run again, or None if an operator decides.

    Args:
        progress: The saved progress of the node's upgrade.
        installed: The version that the node reports now.
        endings: How the runs of this attempt have ended, oldest first. Older releases note none.
        is_running: Whether `installed` is the release of the process that asks, as in an embedded
            node. Its callback may replace that process unnoticed, which is complete once it has
            done so twice and the release has started both times.
    """
    if _is_known_complete(progress, installed, endings) or _ended_own_process(
        progress, installed, endings
    ):
        return True
    was_repeated = progress.repeated_attempt == progress.attempt  # mutant: R66
    if not (was_repeated and progress.is_installed(installed)):
        return False
    return True if is_running and not progress.before.is_same_build(progress.version) else None


def weigh_answer(
    progress: TurnProgress, installed: Version, endings: Sequence[Ending], *, answer: bool | None
) -> bool | None:
    """Decide like `was_install_completed`, given the `answer` of an agent's `is_done_command`.

    Releases before 0.2.0 never asked that command about an installation, so it may have been
    written for other steps only. Its answer counts unless the facts contradict it.
    """
    if _is_known_complete(progress, installed, endings):
        return True
    if answer is None:
        return _ended_own_process(progress, installed, endings) or None
    # If the version shows only after the restart step, the command alone can end the repetition.
    return answer and (
        progress.is_installed(installed) or _ended_without_crash(endings[-2:], at_least=2)
    )


def _ended_own_process(
    progress: TurnProgress, installed: Version, endings: Sequence[Ending]
) -> bool:
    """True if the step has ended its own process, with the new version in place."""
    is_own = Ending.OWN in endings[-1:]  # mutant: R66 own
    return is_own and progress.is_installed(installed)


def _is_known_complete(
    progress: TurnProgress, installed: Version, endings: Sequence[Ending]
) -> bool:
    """True if the step has succeeded, or was repeated only to be stopped again."""
    was_repeated = progress.repeated_attempt == progress.attempt
    return Ending.FINISHED in endings[-1:] or (
        was_repeated
        and progress.is_installed(installed)
        and _ended_without_crash(endings[-2:], at_least=1)
    )


def _ended_without_crash(endings: Sequence[Ending], *, at_least: int) -> bool:
    return len(endings) >= at_least and Ending.CRASH not in endings
