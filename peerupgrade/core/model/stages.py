"""Stages of a rollout: how many members are upgraded before it waits.

Text such as `1,10%:1h,50%:30m`: a number or percentage of members, and for how long they must run
before the next stage begins. Without a duration an operator resumes the rollout.
"""

from __future__ import annotations

import re
from functools import cache
from typing import NamedTuple

from peerupgrade.errors import ConfigError

_STAGE = re.compile(
    r"(?P<size>[1-9][0-9]{0,3})(?P<share>%?)(?::(?P<wait>[0-9]{1,6})(?P<unit>[smhd]))?"
)
_UNITS_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_STAGES_MAX = 20


class RolloutStage(NamedTuple):
    """One stage of a rollout: how many members it upgrades, and how long it waits then.

    With `is_share`, `size` is a percentage. A `wait_ms` of None waits for an operator.
    """

    size: int
    is_share: bool
    wait_ms: int | None

    def size_for(self, members: int) -> int:
        """Return how many of a cluster's `members` have been upgraded when this stage ends."""
        return max(1, members * self.size // 100) if self.is_share else self.size


@cache
def parse_stages(text: str) -> tuple[RolloutStage, ...]:
    """Parse the stages of a rollout, such as `1,10%:1h,50%:30m`, or raise `ConfigError`.

    Each stage is a number or percentage of upgraded members, optionally with how long they must run
    before the rollout goes on. Without a time, the rollout waits for an operator.
    """
    entries = text.split(",") if text else []
    matches = [_STAGE.fullmatch(entry) for entry in entries]
    if (
        len(entries) > _STAGES_MAX
        or None in matches
        or any(_is_above_all(stage) for stage in matches if stage)
    ):
        raise ConfigError(
            f"invalid stages {text[:100]!r}",
            hint="use for example 1,10%:1h,50%:30m: numbers or percentages of nodes, each with the"
            " time that they must run; without a time the rollout pauses",
        )
    return tuple(
        RolloutStage(
            int(stage["size"]),
            bool(stage["share"]),
            int(stage["wait"]) * _UNITS_MS[stage["unit"]] if stage["wait"] else None,
        )
        for stage in matches
        if stage
    )


def _is_above_all(stage: re.Match[str]) -> bool:
    return bool(stage["share"]) and int(stage["size"]) > 100


def check_stages(text: str) -> str:
    """Return the text of stages in lower case without blanks, or raise `ConfigError`."""
    plain = "".join(text.split()).lower()
    parse_stages(plain)
    return plain
