"""The reason that a host cannot show which release its program runs, or that the release works."""

from __future__ import annotations

from peerupgrade.core.model import advised
from peerupgrade.core.model.evidence import sees_only_redirects
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.ways import ROLL_BACK, Ways, fix, run
from peerupgrade.core.reasons.codes import Blocker, Trait, reason

AVOID_REDIRECT = (
    "set probe_headers to the headers that your proxy sends, or let health_url name a page that is"
    " not redirected"
)


def unproven_text(member: Member, names: str) -> str:
    """Say which evidence a member lacks. `names` stands for it, and for others like it."""
    start, installed = member.process.last_start, member.installed
    if start is None or sees_only_redirects(member):
        return (
            f"nothing shows that {installed} works on {names}, because the probes get only a"
            " redirect to another origin"
        )
    why = "a migration is ahead, and no local port is probed"
    if start.has_port:
        why = f"the probed port has had no new socket since {start.release}"
    return (
        f"nothing shows that {installed} runs on {names}: {why}, and neither version_url nor"
        " version_command is set"
    )


def unproven_remedies(member: Member, rollout: Rollout | None) -> Ways:
    """Return how a member can give the evidence that it lacks."""
    name, start = member.id, member.process.last_start
    ask = (
        "set version_url or version_command (to vouch for a restart step that works, give it your"
        " installed_command), and restart the agent of {nodes}"
    )
    ways: Ways = (fix(ask, name),)
    if sees_only_redirects(member):
        ways = (fix(f"{AVOID_REDIRECT}; then restart the agent of {{nodes}}", name),)
    elif start is not None and start.has_port:
        ways = (fix("stop and start the program of {nodes}", name), *ways)
    if rollout is not None and rollout.pause is not None:
        ways = tuple(way.before(run(advised.Resume())) for way in ways)
    return (*ways, ROLL_BACK)


@reason(
    "Stop and start the program, or set `version_url` or `version_command`.",
    Trait.MEMBER | Trait.IN_ROLLOUT | Trait.PASSING,
)
def release_unproven(member: Member, rollout: Rollout | None) -> Blocker:
    """Nothing shows that a member's program runs the release that is installed (R101)."""
    is_paused = rollout is not None and rollout.pause is not None
    return Blocker(
        release_unproven.code,
        member.id,
        rollout.turn_ended_at_ms if rollout is not None else member.changed_at_ms,
        unproven_text(member, member.id),
        unproven_remedies(member, rollout),
        is_overdue=is_paused,
        plural=unproven_text(member, "{nodes}"),
    )
