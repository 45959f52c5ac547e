"""Tells operators about a release that is being refused, and so is in no list of members."""

from __future__ import annotations

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.data.readers import unreadable_with
from peerupgrade.core.explain.older_everywhere import rollback_remedy
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.rules import Rule, rule_text
from peerupgrade.core.model.schemes import last_listed
from peerupgrade.core.model.snapshot import REFUSAL_MS, FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import fix, in_words
from peerupgrade.core.raising.downgrade import conversion_advice, obstacles
from peerupgrade.core.refusals import format_message, may_be_foreign
from peerupgrade.core.rollout.members import are_all_ephemeral, takes_part
from peerupgrade.core.rollout.rollback_command import refused_as_old


def refused_release(
    snapshot: Snapshot, now_ms: int, liveness: Liveness = ALL_ALIVE
) -> tuple[str, str, str] | None:
    """Return the node that was refused a short while ago, the evidence and a remedy; or None."""
    refused = snapshot.refused_release
    if refused is None or now_ms >= refused.at_ms + REFUSAL_MS:
        return None
    why, remedy = rule_text(refused.rule), "deploy a release that fits"
    record = snapshot.record
    if refused.rule == Rule.OTHER_SCHEME and record is not None and last_listed(record.scheme):
        why = "its list of changes or versions differs from the cluster's"
        remedy = "compare them with peerupgrade can-deploy --changes NAMES"
    release = format_version(record.scheme, refused.installed) if record is not None else None
    if release and (unreadable := unreadable_with(snapshot, release, refused.collections)):
        why, remedy = (
            f"it cannot read {unreadable[0]}",
            format_message(release, unreadable[0])[1].words,
        )
    if is_formed(snapshot) and (older := refused_as_old(snapshot)):
        back = rollback_remedy(older, snapshot, liveness.is_alive)
        remedy = in_words((back, fix(remedy))) if back else remedy
        if not back and (advice := _rollback_advice(snapshot, older)):
            remedy += f"; or, to return to {older}{advice}"
    elif refused.rule == Rule.INSTALLED_BELOW_ACTING:
        remedy = "start the node again, because the acting version has been lowered since"
    evidence = (
        f"release {refused.installed} was refused {counted(refused.times, 'time')}, last"
        f" {max(0, now_ms - refused.at_ms) // 1000} s ago, because {why}"
    )
    return refused.id, evidence, f"{remedy}; the node's own error says more"


def release_of_workers(snapshot: FormedSnapshot) -> Version:
    """Return the oldest release that may soon take queued jobs.

    That is the acting version, unless an older release has tried to join. `why` then advises going
    back to that release.
    """
    refused, older = snapshot.refused_release, refused_as_old(snapshot)
    releases = [snapshot.record.acting, *(version for version, _ in groups.by_installed(snapshot))]
    if older and refused is not None and snapshot.now_ms < refused.at_ms + REFUSAL_MS:
        releases.append(older)
    return min(releases)


def _rollback_advice(snapshot: FormedSnapshot, older: Version) -> str:
    """Say what would admit an older release while members still serve with a newer one; or "".

    A platform keeps the newer containers until an older one is ready, so they prove nothing about
    what operators want. A refused host among serving hosts is merely outdated.
    """
    record = snapshot.record
    newer = [member for member in snapshot.members.values() if member.installed > older]
    # A rollback would drain the hosts, which another tool may deploy.
    words = "rollback" if are_all_ephemeral(newer) else "downgrade start"
    command = f"peerupgrade {words} {older} --wait"
    if advice := conversion_advice(snapshot, older, command):
        return f", {advice}"
    no_changes = record.scheme.partition("\n")[0]
    if all(map(takes_part, newer)) or (older.text == "0" and may_be_foreign(no_changes, record)):
        return ""
    if found := obstacles(snapshot, older):
        return f", `{command}` is needed, but is refused because {found[0].evidence}"
    return f": {command}, and then deploy {older}"
