"""Which members can run the due hooks, if these belong to several programs (R91).

Theory of operation: only the master runs hooks, and only those of its own program. Usually some
member has all that are left, and becomes master. Otherwise the programs take turns: the role goes
to a member with an open hook of the oldest version, which runs just its hooks of that version.

Members announce the names of their hooks, but not which program they are. Different names within
one release must belong to different programs. Between two releases, a function may just have been
renamed, and must not run twice. So a hook is open only while its release knows all hooks that its
version has begun.

`before_hooks` holds the raise for the hooks of a program that is stopped.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.data.before_hooks import are_different_hooks
from peerupgrade.core.data.migrations import may_run
from peerupgrade.core.data.progress import begun_hooks, due_hooks, has_command, hook_versions
from peerupgrade.core.model import groups
from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookState, Job
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.snapshot import Snapshot, once_for_each
from peerupgrade.core.model.versions import Version

Steps: TypeAlias = Mapping[str, Iterable[Version]]  # as in `Member.steps`


class _Offer(Struct, frozen=True):
    """What a member has for a job. `versions` is None for a command, which runs for all."""

    versions: frozenset[Version] | None
    named: frozenset[HookState]


class _Work(Struct, frozen=True):
    """The versions whose hooks have yet to run, and those of the hooks that are known by name."""

    versions: frozenset[Version]
    open: frozenset[HookState]

    def is_covered_by(self, offer: _Offer) -> bool:
        """True if one member can do all of it. One that names no hooks is taken at its word."""
        if offer.versions is None:
            return True
        names_them = {hook.version for hook in offer.named}
        has_open = all(hook in offer.named for hook in self.open if hook.version in names_them)
        # A member with the right versions may still lack the hooks of a second program (R91).
        return self.versions <= offer.versions and has_open  # mutant: R91

    def first_part(self, offer: _Offer) -> list[HookState]:
        """Return a member's open hooks of the oldest version, if it is that member's turn."""
        # A hook may build on those of older versions, so the oldest version comes first.
        oldest = min(self.versions, default=None)  # mutant: R91 order
        due = [hook for hook in self.open if hook.version == oldest]
        own = [hook for hook in due if hook in offer.named]
        # An integration may drop a column that the migration of another program still reads.
        must_wait = all(hook.is_repeatable for hook in own) and not all(
            hook.is_repeatable for hook in due
        )
        return [] if must_wait else own


def members_with_hooks(snapshot: Snapshot) -> list[str]:
    """Return the serving members that can run the due hooks, or else their next part."""
    job = snapshot.record.job if snapshot.record is not None else None
    assert job is not None, "callers ask only while hooks are due"
    work, offers = _work(snapshot), groups.grouped(snapshot, _release_and_offer, job).items()
    able = [names for (_, offer), names in offers if work.is_covered_by(offer)]
    able = able or [names for (_, offer), names in offers if work.first_part(offer)]
    return groups.in_order(snapshot, frozenset[str]().union(*able))


def runnable_part(snapshot: Snapshot, job: Job, steps: Steps) -> Job | None:
    """Return what a master with these hooks should run of the due job; None for nothing."""
    work, own = _work(snapshot), _offer(job, steps, frozenset(steps.get(job.phase, ())))
    if job.phase.command in steps or work.is_covered_by(own):
        return job
    offers = groups.grouped(snapshot, _release_and_offer, job)
    if any(work.is_covered_by(offer) for _, offer in offers):
        return None  # a member that can run the whole job keeps the order of its hooks best
    part = work.first_part(own)
    names = tuple(sorted(hook.name for hook in part))
    return Job(job.phase, job.above, part[0].version, names) if part else None


@once_for_each
def _work(snapshot: Snapshot) -> _Work:
    record = snapshot.record
    assert record is not None
    job = record.job
    assert job is not None
    by_release: dict[Version, set[HookState]] = {}
    nameless = set[Version]()
    for release, offer in groups.grouped(snapshot, _release_and_offer, job):
        by_release.setdefault(release, set()).update(offer.named)
        nameless |= (offer.versions or set()) - {hook.version for hook in offer.named}
    begun, named = begun_hooks(snapshot), set[HookState]().union(*by_release.values())
    unfinished = {
        hook
        for hook in named
        if may_run(record, job, hook) and not snapshot.steps.get(hook.key, hook).finished
    }

    def may_be_renamed(hook: HookState, known: set[HookState]) -> bool:
        keys = {other.key for other in known}
        unknown = (one for one in begun if one.version == hook.version and one.key not in keys)
        return not all(are_different_hooks(snapshot, hook, other) for other in unknown)

    # A hook that may have begun under another name is left out, or it could run twice (R91).
    open_hooks = frozenset(  # mutant: R91 renamed
        hook
        for known in by_release.values()
        for hook in known & unfinished
        if not may_be_renamed(hook, known)
    )
    left = {hook.version for hook in (*unfinished, *begun) if not hook.finished} | nameless
    done = {hook.version for hook in named} - left
    # Finished versions are left out, or the master would look for a member that has their hooks.
    return _Work(due_hooks(snapshot) - done, open_hooks)  # mutant: R91 done


def _release_and_offer(job: Job, member: Member) -> tuple[Version, _Offer] | None:
    if member.membership is not MembershipState.SERVING:
        return None
    versions = None if has_command(member, job.phase) else hook_versions(member, job.phase)
    return member.installed, _offer(job, member.steps, versions)


def _offer(job: Job, steps: Steps, versions: frozenset[Version] | None) -> _Offer:
    named = (hook for hook in named_hooks(steps) if job.covers(hook.phase, hook.version))
    return _Offer(versions, frozenset(named))
