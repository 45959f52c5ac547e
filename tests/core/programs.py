"""Builders for what programs bring to a cluster: their hooks, formats and documents."""

from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.hook_names import announced_names
from peerupgrade.core.model.hooks import HookPhase, HookState, command_hook_name
from peerupgrade.core.model.migration_notes import Migration, MigrationNote, NoteState
from peerupgrade.core.model.record import Probation
from peerupgrade.core.model.stored import Stored
from tests.core.builders import V, member, record
from tests.support.values import replace

COMMAND = command_hook_name(HookPhase.MIGRATION, 0)
AGENT = {"migration_command": ()}
PROBATION = Probation(V("2.0"), 1)


def hook(name="fill", version="2.0", phase=HookPhase.MIGRATION, **changes):
    return HookState(phase, V(version), name, **changes)


def done(name="fill", version="2.0", **changes):
    return hook(name, version, finished=True, **changes)


def before(name="prepare", version="2.0", **changes):
    return hook(name, version, HookPhase.BEFORE, **changes)


def drain(version="2.0", **changes):
    return hook("drain-mail", version, **{"is_repeatable": True, **changes})


def begun(*hooks):
    """The progress of hooks, as a snapshot has it."""
    return {one.key: one for one in hooks}


def unnamed(*hooks):
    """The `steps` of a member that announces the versions of its hooks, but no names."""
    phases = {str(one.phase) for one in hooks}
    return {phase: tuple(one.version for one in hooks if one.phase == phase) for phase in phases}


def named(*hooks):
    """The `steps` of a member that has these hooks."""
    names = {key: tuple(sorted(versions)) for key, versions in announced_names(hooks).items()}
    return unnamed(*hooks) | names


def having(name, *hooks, installed="2.0", **changes):
    return member(name, installed, steps=named(*hooks), **changes)


def migration(name="fill", version="2.0"):
    return Migration(V(version), name)


def note(state=NoteState.REGISTERED, name="fill", version="2.0", **changes):
    return replace(MigrationNote(migration(name, version), state, 10, 0), **changes)


def migrating(*notes, acting="2.0", **changes):
    """The record of a cluster that has settled after a raise, and still has the data of 1.0."""
    return record(acting, **{"data": V("1.0"), "migration_notes": notes, **changes})


def formats(*versions, collection="notes"):
    return {collection: tuple(map(V, versions))}


def reader(name, installed, *versions, **changes):
    """A member whose program has these formats of the collection "notes"."""
    return member(name, installed, collections=formats(*versions), **changes)


def documents(counts, collection="notes", **changes):
    return {collection: CollectionView(counts, **changes)}


def stored(format_, count=3, collection="notes"):
    return Stored(collection, format_, V(format_), count)


def subjects(blockers):
    return [(str(one.code), one.subject) for one in blockers]
