"""Typed values that travel as English text, in fields that operators see, too.

A member reports why it has not switched in `Member.failure`, and why its program is not healthy in
`Health.note`. Both fields are text in the store, and a master of another release may read them. So
the wording below is part of the protocol and must not change. Only this module knows it: rules
decide on the types and predicates below. The same applies to the note of a turn that waits for its
prepare step, and to the reason why a bake time has started over. A hold has its cause as a field,
but 0.6.0 recognizes the holds of the master by their reason, so that wording must stay, too.
"""

from __future__ import annotations

import re
from enum import Enum, StrEnum

from msgspec import Struct

from peerupgrade.base.wording.sentences import with_detail


class SwitchObstacle(Enum):
    """What keeps a member from finishing its switch, as the prefix of `Member.failure`."""

    # These two hinder no switch. They come first, because they begin like a running operation.
    DUE_CONTRACTION = "waits for a due contraction: "
    STUCK_CONTRACTION = "waits for a stuck contraction: "
    RUNNING_OPERATION = "waits for "  # a guarded operation of the previous version
    EARLY_CONTRACTION = "misses what was removed by "  # a revision of a database schema
    FAILED_CALLBACK = ""  # last, because every text begins like this


class SwitchFailure(Struct, frozen=True):
    """Why a member has not switched, with the operation, schema change or error as its detail."""

    obstacle: SwitchObstacle
    detail: str

    @property
    def text(self) -> str:
        """This reason for not switching versions as text, in the form that the store keeps."""
        return self.obstacle.value + self.detail


def read_failure(text: str) -> SwitchFailure | None:
    """Decode a member's stored text about why it has not switched versions; None if it is ""."""
    if not text:
        return None
    obstacle = next(obstacle for obstacle in SwitchObstacle if text.startswith(obstacle.value))
    return SwitchFailure(obstacle, text.removeprefix(obstacle.value))


def is_queued_job(operation: str) -> bool:
    """True if the operation that delays a switch is a job, as the queue integrations name them."""
    return operation.startswith(("task ", "job ", "a job,"))


def older_joined_text(names: str, release: str) -> str:
    """Return the reason of a bake time that starts over because an older release has joined."""
    return f"{names} joined with the older release {release}"


def read_older_joined(reason: str) -> str | None:
    """Return the older release for which a bake time has started over; None for other reasons."""
    _, found, release = reason.rpartition(older_joined_text("", ""))
    return release if found else None


PREPARE_NOTE = "it waits for the prepare step"


def is_prepare_note(note: str) -> bool:
    """True for the note of a turn whose current step has not begun, because the node prepares."""
    return note == PREPARE_NOTE


class RollbackScope(StrEnum):
    """What an automatic rollback takes back. Each value ends the text of its history entry."""

    NODE = "; it is rolled back"
    ALL = "; all are rolled back"


STARTUP_NOTE = "its application has not finished its startup"
WARM_UP_NOTE = "it answers most requests with status 503, and has a minute to warm up"
_SAMPLES = " samples"


def samples_note(check: str, taken: int, needed: int, error: str) -> str:
    """Return a note such as "error_rate has 3 of 10 samples", with the last `error`, if any."""
    note = f"{check} has {taken} of {needed}{_SAMPLES}"
    return f"{note} ({error})" if error else note


def is_samples_note(note: str) -> bool:
    """True for the health note of a check that measures without errors, but needs more samples."""
    return note.endswith(_SAMPLES)


def is_startup_note(note: str) -> bool:
    """True for the health note of an application in its startup (R68)."""
    return note == STARTUP_NOTE


def is_warm_up_note(note: str) -> bool:
    """True for the health note of a program that has just started, and may still refuse work."""
    return note == WARM_UP_NOTE


def abort_note(release: str) -> str:
    """Return the reason to store in the hold of an abort."""
    return f"the rollout to {release} was aborted, and no node has an older release"


_DOWNGRADED = re.compile(r"downgraded from (\S+?)(: |$)")


def downgrade_note(version: str, reason: str) -> str:
    """Return the reason to store in the hold that a downgrade from `version` sets."""
    return with_detail(f"downgraded from {version}", reason)


def read_downgraded(reason: str) -> str | None:
    """Return the version that the reason of a downgrade's hold names; None for any other reason."""
    matched = _DOWNGRADED.match(reason)
    return matched[1] if matched else None


_GIVEN_UP = " has ended before any node had "


def given_up_note(title: str, version: str) -> str:
    """Return the reason to store in the hold of a downgrade that has installed nothing."""
    return f"{title}{_GIVEN_UP}{version}"


def is_given_up_note(reason: str) -> bool:
    """True for the reason of such a hold."""
    return _GIVEN_UP in reason
