"""Decides whether an installation is complete if the node's process ended during it (R66).

Theory of operation: the reported version alone proves nothing. `git checkout && npm ci` changes the
version first, and dpkg changes it before it configures a package. So an interrupted step is
repeated. But many steps end by restarting the node's own process, as the scripts of packages do,
and those steps are complete. The process therefore notes how each run of the step has ended.

The process cannot always tell who has stopped it, because an operator's stop arrives as the same
signal as a restart that the step has requested. In that case, the step is repeated once. An
operator's stop will not happen again, whereas the step's own request will.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.model.versions import Version


class Ending(StrEnum):
    """How one run of an install step has ended. The values are stored."""

    CRASH = "crash"  # nothing else was noted, as after a kill or a loss of power
    STOP = "stop"  # the process was told to stop, perhaps by the step itself
    OWN = "own"  # the step has ended or restarted its own process
    FINISHED = "finished"  # the step has succeeded, but the process ended before it could go on


def was_install_completed(
    progress: TurnProgress,
    installed: Version,
    endings: Sequence[Ending] = (),
    *,
    is_running: bool = False,
) -> bool | None:
    """Return True if an interrupted installation is complete, and False if it must run again.

    None means that the result is unknown, so that an operator must decide.

    Args:
        progress: The saved progress of the node's upgrade.
        installed: The version that the node reports now.
        endings: How the runs of this attempt have ended, oldest first.
        is_running: Whether `installed` is the release of the process that asks, as in an embedded
            node. The install callback may replace that process without leaving a note. The
            installation counts as complete if that has happened twice, and the new release has
            started both times.
    """
    if _is_known_complete(progress, installed, endings):
        return True
    if _ended_own_process(progress, installed, endings):
        return True
    # The new version may be in place although the rest of the step never ran, so the version does
    # not count before the step has been repeated.
    was_repeated = progress.repeated_attempt == progress.attempt  # mutant: R66
    if not (was_repeated and progress.is_installed(installed)):
        return False
    # The running process proves that the new release starts, unless it had that build before.
    has_started = is_running and not progress.before.is_same_build(progress.version)
    return True if has_started else None


def weigh_answer(
    progress: TurnProgress, installed: Version, endings: Sequence[Ending], *, answer: bool | None
) -> bool | None:
    """Decide like `was_install_completed`, given the `answer` of an agent's `is_done_command`.

    One command answers for all steps, and may have been written for the others only. Its answer
    therefore counts only if the facts do not contradict it.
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
    # Repeating such a step would only restart the process again.
    is_own = Ending.OWN in endings[-1:]  # mutant: R66 own
    return is_own and progress.is_installed(installed)


def _is_known_complete(
    progress: TurnProgress, installed: Version, endings: Sequence[Ending]
) -> bool:
    """True if the step has succeeded, or if its repetition was stopped, too, without a crash.

    In the second case, the new version must be in place. The stop is then taken to be the step's
    own.
    """
    was_repeated = progress.repeated_attempt == progress.attempt
    return Ending.FINISHED in endings[-1:] or (
        was_repeated
        and progress.is_installed(installed)
        and _ended_without_crash(endings[-2:], at_least=1)
    )


def _ended_without_crash(endings: Sequence[Ending], *, at_least: int) -> bool:
    """True if there are `at_least` runs or more, and none of them has ended in a crash."""
    return len(endings) >= at_least and Ending.CRASH not in endings
