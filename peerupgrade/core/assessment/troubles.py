"""Finds what is wrong with a cluster, or in doubt, although no blocker says so."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from peerupgrade.core.assessment.concerns import Concern
from peerupgrade.core.assessment.facts import Facts, Standing
from peerupgrade.core.assessment.member_states import MemberState, shown_state
from peerupgrade.core.assessment.values import MEMBERS, Note
from peerupgrade.core.model import advised
from peerupgrade.core.model.evidence import may_run_earlier_release
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import run


def troubles_of(
    facts: Facts, blockers: Sequence[Concern], findings: Sequence[Note]
) -> tuple[Note, ...]:
    """Return the node's findings, and a warning about each trouble that nothing else tells of."""
    # A member with a slot is down on purpose, and the rollout or its script answers for it.
    members = [one for one in facts.current_members if not one.has_slot]
    awaited = {name for one in blockers for name in one.subjects}
    silent = {name for one in blockers if one.is_silence for name in one.subjects}
    faulty = {name for one in blockers if one.is_fault for name in one.subjects}
    faulty.update(one.subject for one in findings)
    awaited |= faulty
    # Any blocker explains why a member is away or stands by, but few explain why it is broken.
    told: dict[str, set[str]] = {
        MemberState.FAILED: silent,
        MemberState.SUSPECTED: silent,
        MemberState.UNHEALTHY: faulty,
    }
    unwell = [
        one
        for one in members
        if one.state != MemberState.SERVING and one.name not in told.get(one.state, awaited)
    ]
    serving = {one.name for one in members if one.state == MemberState.SERVING} - faulty
    failing = (text for name, text in facts.failing.items() if name in serving)
    hint = "see peerupgrade members"
    own = (Note(MEMBERS, text, hint) for text in (*state_texts(unwell), *failing))
    taken_back = (_taken_back(*one) for one in facts.taken_back.items())
    stale = [one for one in members if one.name in serving - awaited and _has_old_socket(one)]
    return (*own, *taken_back, *_not_restarted(stale), *findings)


def _has_old_socket(one: Standing) -> bool:
    start = one.member.process.last_start
    return start is not None and start.has_port and may_run_earlier_release(one.member)


def _not_restarted(members: Sequence[Standing]) -> Iterator[Note]:
    """Tell of hosts without evidence that nothing waits for, as after a rollback (R101)."""
    if members:
        text = (
            f"the probed port of {names_in_prose([one.name for one in members])} has had no new"
            " socket since the installation, so the previous code may still serve; stop and start"
            " the program"
        )
        yield Note(MEMBERS, text, "or set version_url or version_command")


def _taken_back(release: Version, names: Sequence[str]) -> Note:
    """Tell of hosts that have undone a deploy by another tool, or have booted from an old image."""
    text = (
        f"{names_in_prose(names)} started with {release}, which was rolled back, and reinstalled"
        f" the last good release; `{run(advised.Release())}` would allow {release} again"
    )
    return Note(MEMBERS, text, f"remove {release} from your images and deploy scripts")


def state_texts(members: Iterable[Standing]) -> Iterator[str]:
    """Yield a clause for each state that these members are in, such as "n1 and n2 are away"."""
    by_state: dict[str, list[str]] = {}
    for member in members:
        by_state.setdefault(member.state, []).append(member.name)
    for state, names in by_state.items():
        if state == MemberState.SUSPECTED:
            yield f"{names_in_prose(names)} may be unreachable"
        else:
            words = "on standby" if state == MemberState.STANDBY else shown_state(state)
            yield f"{names_in_prose(names)} {'is' if len(names) == 1 else 'are'} {words}"
