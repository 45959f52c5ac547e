"""What operators are told about migrations that are lost, missed, or wait for a node."""

from __future__ import annotations

from collections.abc import Collection

from peerupgrade.core.model import advised
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.member import Member, VanishedMember
from peerupgrade.core.model.migration_notes import BeforeHook, BeforeNote, Migration, MigrationNote
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.ways import If, Ways, exclude, fix, in_words, run, start, wait
from peerupgrade.core.reasons import data_reasons
from peerupgrade.core.reasons.codes import Blocker, reason


@reason("`peerupgrade data skip-migration` if its work is still done, or else `run-migration`.")
def migration_lost(note: MigrationNote) -> Blocker:
    """The store has lost the record of a finished migration."""
    evidence = (
        f"the store has gone back to an older state, and has lost whether the {note.migration}"
        " has run; it waits for your decision, which is final"
    )
    subject, ways = _subject(note.migration), _choices(note.migration)
    return Blocker(migration_lost.code, subject, note.at_ms, evidence, ways, is_outage=True)


def not_begun(note: MigrationNote, able: Collection[str]) -> Blocker:
    """Return the blocker for an owed or ordered migration, which the `able` members can run."""
    migration, code = note.migration, data_reasons.migration.code
    evidence = f"the {migration} has not begun"
    ways: Ways
    if able:
        ways = (wait(f"wait: it runs on {names_in_prose(able)}"),)
    else:
        evidence += ", and no running member has it"
        evidence += f"; {note.member} had registered it" if note.member else ""
        ways = (
            start(words=f"start a program that registers the hooks of {migration.version}"),
            run(advised.SkipMigration(migration.version, migration.name)).only(If.DISPENSABLE),
        )
    return Blocker(code, _subject(migration), note.at_ms, evidence, ways, bool(able))


def absent_hook(note: BeforeNote) -> Blocker:
    """Return the blocker for a `before` hook that no member has now."""
    evidence = (
        f"the hook {note.name!r} must run before {note.version}, but no running member has it;"
        f" {note.member}{f' ({note.program})' if note.program else ''} had registered it"
    )
    skip = run(advised.SkipMigration(note.version, note.name))
    ways = (
        start(words=f"start a program that registers the hooks of {note.version}"),
        skip.only(If.DISPENSABLE),
    )
    subject = f"{note.version} {note.name}"
    return Blocker(data_reasons.before_step.code, subject, note.at_ms, evidence, ways)


def renamed_hook(hook: HookState, member: Member, other_name: str, other: str) -> Blocker:
    """Return the blocker for a hook that the member `other` may have under another name."""
    kind = data_reasons.before_step if hook.phase == HookPhase.BEFORE else data_reasons.migration
    evidence = (
        f"the hook {hook.name!r} for {hook.version} on {member.id} may be the same as"
        f" {other_name!r} on {other}, which has another build of its module"
    )
    ways = (
        wait("finish the deploy, so that one build is left"),
        fix(f"if these are two programs, register one hook with name={hook.name!r}"),
    )
    return Blocker(kind.code, f"{hook.version} {hook.name}", member.joined_at_ms, evidence, ways)


def awaits_vanished(note: VanishedMember, now_ms: int) -> Blocker:
    """Return the blocker for migrations that wait for a member which may still serve (R98)."""
    left_s = max(0, -(-(note.awaited_until_ms - now_ms) // 1000))
    gates = names_in_prose([str(version) for version in note.closed])
    evidence = (
        f"{note.id} has vanished before the gate of {gates} opened there, and may still write the"
        f" old form; the migration waits for it for another {left_s} s"
    )
    ways = (wait(), exclude(note.id).only(If.STOPPED))
    return Blocker(data_reasons.migration.code, note.id, note.at_ms, evidence, ways, True)


def missed_warning(migration: Migration) -> tuple[str, str, str]:
    """Return the subject, the evidence and the remedy for a missed migration. It blocks nothing."""
    evidence = f"the {migration} has not run, because its upgrade was completed without it"
    ways = _choices(migration)
    if isinstance(migration, BeforeHook):  # it cannot run after its raise
        skip = run(advised.SkipMigration(migration.version, migration.name))
        ways = (fix("do its work by hand").before(skip),)
    return _subject(migration), evidence, in_words(ways)


def _subject(migration: Migration) -> str:
    return f"{migration.version} {migration.name}"


def _choices(migration: Migration) -> Ways:
    return (
        run(advised.SkipMigration(migration.version, migration.name)).only(If.MIGRATED),
        run(advised.RunMigration(migration.version, migration.name)).only(If.NOT_MIGRATED),
    )
