"""Request for an upgrade plan."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from peerupgrade.core.data.rehearsal import Rehearsal
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.model.rollout_options import ONE_BY_ONE, Strategy
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.codes import Blocker


class PlanRequest(Struct, frozen=True):
    """The upgrade to plan, and what the planning node knows beyond the store.

    Attributes:
        lowest: The lowest version that the planned release supports. With None, it is taken from
            the members that have the release.
        current_blockers: What blocks the upgrade in progress.
        rehearsals: The results of trial conversions of shared data.
        failing: The blockers for upgrade commands, such as install, that the planning node cannot
            run.
        unchosen: As in `StartRollout`.
    """

    version: Version
    lowest: Version | None = None
    strategy: Strategy = ONE_BY_ONE
    skip: tuple[str, ...] = ()
    current_blockers: Sequence[Blocker] = ()
    liveness: Liveness = ALL_ALIVE
    rehearsals: Sequence[Rehearsal] = ()
    failing: Sequence[Blocker] = ()
    unchosen: tuple[str, ...] = ()
