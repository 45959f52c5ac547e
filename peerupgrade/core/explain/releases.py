"""The releases of peerupgrade that the members run."""

from __future__ import annotations

from collections.abc import Iterable

from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import join_names, sort_naturally


def releases_text(members: Iterable[Member]) -> tuple[str, bool]:
    """Return which members run which release of peerupgrade, and whether the releases differ."""
    releases: dict[str, list[str]] = {}
    by_name = {member.id: member for member in members}
    for member in map(by_name.__getitem__, sort_naturally(by_name)):
        releases.setdefault(member.release or "an unknown release", []).append(member.id)
    text = "; ".join(f"{release} on {join_names(names)}" for release, names in releases.items())
    return text, len(releases) > 1
