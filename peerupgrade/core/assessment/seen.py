"""What a node has told of its cluster: the input of the assessment.

These types have the names and meanings of the fields in the responses (`api/structs/`), but only
those that a judgement reads. They describe answers instead of the store, because the command
line has only those. A field is None if the node that answers does not know it.
"""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.model.member import ProbeAnswer
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.ways import Ways


class Note(Struct, frozen=True):
    """A fact for operators about a `subject`, such as a node, with a `hint` on what to do."""

    subject: str
    text: str
    hint: str = ""


class SeenBlocker(Struct, frozen=True):
    """A reason why the upgrade has not finished."""

    code: str
    subject: str
    since_ms: int | None
    evidence: str
    remedy: str
    in_progress: bool
    urgent: bool
    actions: tuple[str, ...]
    ways: Ways
    plural: str


class SeenHealth(Struct, frozen=True):
    """The health of a member's program, and what its probes have last received."""

    state: str
    note: str
    answers: tuple[ProbeAnswer, ...]


class SeenMember(Struct, frozen=True):
    """A node that the store or gossip knows."""

    name: str
    registered: bool | None
    state: str
    state_since_ms: int | None
    has_slot: bool
    policy: str | None
    health: SeenHealth | None
    release_evidence: str | None
    lacks_restart: bool
    program: str = ""


class SeenTurn(Struct, frozen=True):
    """How far one node is in a rollout."""

    name: str
    state: str


class SeenPause(Struct, frozen=True):
    """The pause of a rollout."""

    reason: str


class SeenRollout(Struct, frozen=True):
    """The rollout in progress."""

    id: str
    phase: RolloutPhase
    pause: SeenPause | None
    done: int | None
    total: int | None
    members: tuple[SeenTurn, ...]


class SeenEnd(Struct, frozen=True):
    """A rollout that has ended."""

    id: str
    version: str
    outcome: str
    skipped: tuple[str, ...]
    cause: str
    task: str
    all_left_out: bool
    ended_at_ms: int | None


class Seen(Struct, frozen=True):
    """Everything that the assessment judges.

    Attributes:
        blockers: None if they are not known.
        members: None if they were not asked for.
        findings: The problems that block nothing, as the node has worded them.
        warnings: The safeguards that a running or planned rollout lacks.
    """

    live: bool | None
    verified: bool | None
    now_ms: int | None
    acting: str | None
    blockers: tuple[SeenBlocker, ...] | None
    rollout: SeenRollout | None
    last_rollout: SeenEnd | None
    last_task: SeenEnd | None
    switch_pending: bool
    migration_in_doubt: bool
    converting_back_from: str | None
    failed_starts: tuple[str, ...]
    failed_jobs: tuple[str, ...]
    failing: tuple[str, ...]
    warnings: tuple[str, ...]
    members: tuple[SeenMember, ...] | None = None
    findings: tuple[Note, ...] = ()

    @property
    def registered(self) -> list[SeenMember]:
        """The members, without the nodes that only gossip knows."""
        return [member for member in self.members or () if member.registered is not False]

    @property
    def current_members(self) -> list[SeenMember]:
        """The same, but none while the store does not answer, so that their states are outdated."""
        return self.registered if self.live is not False else []
