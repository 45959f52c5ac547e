"""Adapts `alembic upgrade` to projects whose revisions name a release and a phase.

Alembic loads this module as a plugin. Containers run `alembic upgrade head` when they start, while
others still have the earlier release. So the command then

- leaves contractions (revisions that remove old columns) to the cluster. It marks them as applied,
  and as due in the table `peerupgrade_revisions`; `Schema` runs them later. Only a new database
  gets them at once.
- fills the columns of `replace_column`.
- refuses any other removal, and a fill of a new column, while a member may be using the database.
  That also holds in a project without such revisions. `-x now=true` overrules it.
- changes nothing if a later release has already added to the database's schema.
- reads the target `head` as `heads`, because a contraction may end a branch of its own. So does
  `alembic stamp`.
- waits while another container runs the command, if the database is PostgreSQL.

`alembic downgrade` does not revert contractions that are only marked. `alembic check` and
`alembic revision --autogenerate` ignore those, and the tables of peerupgrade.

Theory of operation: Alembic loads its plugins in every project of an environment, with any release
of SQLAlchemy, and has no hook for its commands. So `setup` wraps one public method,
`MigrationContext.run_migrations`. Only if the project has a revision of ours does the wrapper take
a lock, and replace three private methods of that command's `ScriptDirectory` object. Any other
project runs as if peerupgrade were absent, unless its database shows that a cluster has used it, or
that a later release of the project has such revisions.
"""

from __future__ import annotations

import logging
import operator
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache, partial
from types import ModuleType
from typing import TYPE_CHECKING, Any

from sqlalchemy import inspect

from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.labels import (
    CONTRACT,
    EXPAND,
    footprint_of,
    has_phase,
    has_release,
    is_labelled,
    label,
    wrong_label,
)
from peerupgrade.integrations.sql.ledger import DUE, FENCE, OWN_TABLES, Ledger, Note, clusters
from peerupgrade.tricks.alembic_hooks import wrap_run_migrations, wrap_with_first_directory

if TYPE_CHECKING:  # this module is imported while Alembic is still being imported
    from alembic.operations.ops import UpgradeOps
    from alembic.runtime.migration import MigrationContext, RevisionStep, StampStep
    from alembic.runtime.plugins import Plugin
    from alembic.script import Script, ScriptDirectory
    from sqlalchemy import Connection

    from peerupgrade.integrations.sql.users import Users

log = logging.getLogger("alembic.runtime.migration")  # shown by Alembic's own configuration

# The private methods of `ScriptDirectory` that list the steps of a command, with their parameters.
_REPLACED = {
    "_upgrade_revs": ["self", "destination", "current_rev"],
    "_downgrade_revs": ["self", "destination", "current_rev"],
    "_stamp_revs": ["self", "revision", "heads"],
}


class _IterableModule(ModuleType):
    """A module that is also iterable, so that every Alembic release accepts it as a plugin.

    Alembic 1.18.0 to 1.20.0 iterate over a plugin, and later releases want a module.
    """

    def __iter__(self) -> Iterator[ModuleType]:
        yield self


sys.modules[__name__].__class__ = _IterableModule


def setup(plugin: Plugin | None = None) -> None:
    """Install peerupgrade's handling of revisions in Alembic.

    With it, `alembic upgrade` leaves revisions that remove old parts of an existing schema to the
    cluster, which runs them once no node needs those parts. Alembic 1.18 and newer calls this
    function with `plugin` when it is imported. With an older Alembic, `env.py` calls it without an
    argument. A second call changes nothing.
    """
    if plugin is None:
        wrap_run_migrations(_run_command)
        return
    try:
        wrap_with_first_directory(_run_command)
    except Exception as error:  # noqa: BLE001 - an error would make `import alembic` fail
        log.info("The plugin of peerupgrade is not active (%r): call its setup() in env.py", error)


def _run_command(context: MigrationContext, run_migrations: Callable[[], Any]) -> Any:
    with ExitStack() as stack:
        command = _prepare_command(context, stack)
        result = command.run(run_migrations)
        for finish in command.afterwards:
            finish()
        return result


@dataclass(slots=True)
class _Command:
    """How a command runs its revisions, and what must follow the last one."""

    run: Callable[[Callable[[], Any]], Any] = operator.call
    afterwards: list[Callable[[], None]] = field(default_factory=list)


def _prepare_command(context: MigrationContext, stack: ExitStack) -> _Command:
    """Adapt the running command as far as the project needs it, until `stack` is closed."""
    command = _Command()
    scripts, is_ours = None, False
    # Whatever fails here must not stop a project. Alembic reports broken revisions by itself.
    with suppress(Exception):
        _filter_generated()
    with suppress(Exception):
        if _may_migrate(context):
            scripts = context.script
            is_ours = scripts is not None and any(map(is_labelled, scripts.walk_revisions()))
    if scripts is None:
        return command
    stack.enter_context(_without_tracebacks())

    def replace(name: str, steps: Callable[..., Any]) -> None:
        own = vars(scripts)
        if name in own:
            stack.callback(own.__setitem__, name, own[name])
        else:
            stack.callback(own.pop, name, None)
        own[name] = partial(steps, context, scripts, getattr(scripts, name))

    connection = _connection(context)
    if is_ours:
        _require_known_alembic()
        replace("_upgrade_revs", partial(_upgrade_steps, command.afterwards))
        replace("_downgrade_revs", partial(_downgrade_steps, command.afterwards))
        replace("_stamp_revs", _stamp_steps)
        if connection is not None:
            from peerupgrade.integrations.sql.lock import exclusive
            from peerupgrade.integrations.sql.pooler import unprepared
            from peerupgrade.integrations.sql.privileges import explaining_denials

            stack.enter_context(explaining_denials(connection.engine.url))
            stack.enter_context(unprepared(connection.connection))
            stack.enter_context(exclusive(connection))
    if connection is not None and _repeats_as_a_whole(context, connection, is_ours=is_ours):
        from peerupgrade.integrations.sql.table_locks import repeating

        command.run = partial(repeating, connection, enter=command.afterwards.clear)
    with suppress(AttributeError, TypeError):
        replace("_upgrade_revs", _without_wrong_labels)
        replace("_upgrade_revs", _no_steps_if_ahead)
        if not is_ours:
            replace("_upgrade_revs", _guarded_steps)
    return command


def _repeats_as_a_whole(
    context: MigrationContext, connection: Connection, *, is_ours: bool
) -> bool:
    """Return True if all revisions must be repeated together when a table is locked.

    That is so if they share one transaction. A revision can then release its locks only by rolling
    back the earlier revisions, too.
    """
    if connection.dialect.name != "postgresql" or not (is_ours or _has_met_a_node(connection)):
        return False
    from peerupgrade.integrations.sql.transactions import is_autocommit, may_commit

    is_shared = context.impl.transactional_ddl and not context.opts.get("transaction_per_migration")
    return (is_shared or not may_commit(context)) and not is_autocommit(connection)


@contextmanager
def _without_tracebacks() -> Iterator[None]:
    """Make our refusals errors of Alembic, too, which it prints as one line."""
    try:
        yield
    except ConfigError as error:
        if type(error) is not ConfigError:
            raise
        from alembic.util import CommandError

        class RefusedRevisionError(ConfigError, CommandError):
            pass

        raise RefusedRevisionError(error.message, hint=error.hint) from error


def _may_migrate(context: MigrationContext) -> bool:
    """Return True if the running Alembic command may change the database's revision.

    That is so for upgrade, downgrade and stamp, and for the commands of other tools. The result is
    False when the cluster itself runs revisions, through peerupgrade's class `Schema`.
    """
    if "destination_rev" in context.opts:
        return True
    is_builtin = getattr(context.opts["fn"], "__module__", "") == "alembic.command"
    return context.environment_context is not None and not is_builtin


def _require_known_alembic() -> None:
    """Refuse an Alembic release whose private methods differ from those that we replace.

    With such a release, our patch could not postpone revisions. Alembic would remove old columns at
    once, while older programs still use them.
    """
    from alembic.util import CommandError

    from peerupgrade.integrations.tested_versions import parameters, require

    def is_unchanged(name: str) -> bool:
        return parameters(f"alembic.script:ScriptDirectory.{name}") == _REPLACED[name]

    try:
        require("alembic", {name: partial(is_unchanged, name) for name in _REPLACED})
    except ConfigError as error:
        raise CommandError(str(error)) from None  # Alembic prints it without a traceback


# --- the steps of each command --------------------------------------------------------------------


def _upgrade_steps(
    afterwards: list[Callable[[], None]],
    context: MigrationContext,
    scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    destination: str,
    current_rev: Any,
) -> list[RevisionStep]:
    from peerupgrade.integrations.sql.steps import Steps

    steps = usual(_all_heads(scripts, destination), current_rev)
    is_new = not current_rev and not _has_tables(context, steps)
    adapter = Steps(context, scripts, _users(context, is_labelled=True), is_new=is_new)
    adapter.upgrading(steps)
    afterwards.append(adapter.fill)
    return steps


def _guarded_steps(
    context: MigrationContext,
    _scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    /,
    *args: Any,
    **options: Any,
) -> list[RevisionStep]:
    """Protect the members of a cluster in a project that has no label yet."""
    steps, connection = usual(*args, **options), _connection(context)
    is_needed = False
    with suppress(Exception):  # whatever fails here must not stop a project
        # Only on PostgreSQL is there more to do than what the source of the revisions shows.
        if connection is not None and steps:
            is_needed = connection.dialect.name == "postgresql" or any(
                one.removed
                or one.drops_unknown
                or any(name.column for name in one.added)
                or (one.added and {"select", "query"} & (one.words | one.calls))  # may be a copy
                for one in (footprint_of(step.revision) for step in steps)
            )
    if is_needed and connection is not None and _has_met_a_node(connection):
        from peerupgrade.integrations.sql.overlap import guard
        from peerupgrade.integrations.sql.privileges import explaining_denials
        from peerupgrade.integrations.sql.steps import note_copies

        users = _users(context, is_labelled=False)
        assert users is not None
        with explaining_denials(connection.engine.url):
            guard(connection, steps, users)
            note_copies(context, connection, steps)
    return steps


def _has_met_a_node(connection: Connection) -> bool:
    return inspect(connection).has_table(FENCE.name)


def _users(context: MigrationContext, *, is_labelled: bool) -> Users | None:
    from peerupgrade.integrations.sql.users import Users

    if (connection := _connection(context)) is None:
        return None
    is_now = not {"", "true", "1", "yes"}.isdisjoint(_x_values(context, "now"))
    return Users(connection, known="" if is_now else None, is_labelled=is_labelled)


def _x_values(context: MigrationContext, name: str) -> list[str]:
    """Return the values of the options `-x name=value`."""
    given = getattr(getattr(context.config, "cmd_opts", None), "x", None) or ()
    return [value.lower() for key, _, value in (one.partition("=") for one in given) if key == name]


def _has_tables(context: MigrationContext, steps: list[RevisionStep]) -> bool:
    """Return True if a labelled revision mentions a table that the database already has."""
    connection = _connection(context)
    tables = set(inspect(connection).get_table_names()) if connection is not None else set()
    labelled = (footprint_of(step.revision) for step in steps if is_labelled(step.revision))
    return any(table.lower() in footprint.words for footprint in labelled for table in tables)


def _without_wrong_labels(
    context: MigrationContext,
    scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    /,
    *args: Any,
    **options: Any,
) -> list[RevisionStep]:
    """Refuse a pending revision with a faulty label, even if the project has no correct one yet."""
    steps = usual(*args, **options)
    for step in steps:
        is_wrong = False
        with suppress(Exception):  # whatever fails here must not stop a project
            is_wrong = not is_labelled(step.revision) and _is_meant(context, scripts, step.revision)
        if is_wrong:
            # With a mistyped label, a contraction would run at once, beside the old release.
            raise wrong_label(step.revision)  # mutant: wrong label
    return steps


def _is_meant(context: MigrationContext, scripts: ScriptDirectory, script: Script) -> bool:
    """Return True if a revision's `release` or `phase` seems to be meant for peerupgrade."""
    if not has_phase(script) and not has_release(script):
        return False
    footprint = footprint_of(script)
    if not footprint.variables.isdisjoint(("release", "phase")):
        return False
    may_harm = bool(footprint.removed or footprint.altered) or not footprint.is_complete
    if has_phase(script) and (has_release(script) or may_harm):
        return True
    if any(map(is_labelled, scripts.walk_revisions())):
        return True
    connection = _connection(context)
    return may_harm and connection is not None and bool(clusters(connection))


def _no_steps_if_ahead(
    context: MigrationContext,
    scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    /,
    *args: Any,
    **options: Any,
) -> list[RevisionStep]:
    """Make `alembic upgrade` do nothing if a later release has already added to the schema.

    Alembic's own function, `usual`, fails if the database has a revision that the project does not
    know. If the database shows that all such revisions have only added to the schema so far, they
    are harmless, and this function returns no steps instead of failing. This handling applies to
    all projects, because the older release may not have any revision that is marked for
    peerupgrade.
    """
    from alembic.util import CommandError

    try:
        return usual(*args, **options)
    except CommandError:
        with suppress(Exception):  # Alembic's error is the one to show
            known = {script.revision for script in scripts.walk_revisions()}
            _, heads = args
            unknown, connection = sorted(set(heads) - known), _connection(context)
            if unknown and connection is not None and _is_ahead(scripts, heads, connection):
                names = ", ".join(unknown)
                log.info("A later release has expanded the database (%s): nothing to do", names)
                return []
            if unknown and connection is not None and Ledger.read(connection).phases:
                log.warning(
                    "The database has revisions that this release lacks (%s). To give them up, run"
                    " `alembic downgrade` from the branch or release that has them.",
                    ", ".join(unknown),
                )
        raise


def _is_ahead(scripts: ScriptDirectory, heads: Any, connection: Connection) -> bool:
    """Return True if a database has all revisions of the project, and only harmless others."""
    ledger = Ledger.read(connection)
    later, reached = ledger.trace(heads, {script.revision for script in scripts.walk_revisions()})
    traced = {name for name in later if ledger.get(Note.PARENTS, name) is not None}
    if traced == later and not reached.issuperset(scripts.get_heads()):
        return False  # the project's history has diverged, as after `git revert`
    recorded = dict.fromkeys(traced, EXPAND) | dict(ledger.phases)
    return all(recorded.get(name) in (EXPAND, DUE) for name in later)


def _downgrade_steps(
    afterwards: list[Callable[[], None]],
    context: MigrationContext,
    scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    destination: str,
    current_rev: Any,
) -> list[RevisionStep]:
    from peerupgrade.integrations.sql.steps import Steps

    steps = usual(destination, current_rev)
    adapter = Steps(context, scripts, _users(context, is_labelled=True))
    adapter.downgrading(steps, _x_values(context, "lossy"))
    afterwards.append(adapter.validate)
    return steps


def _stamp_steps(
    _context: MigrationContext,
    scripts: ScriptDirectory,
    usual: Callable[..., list[StampStep]],
    revision: Any,
    heads: Any,
) -> list[StampStep]:
    wanted = (revision,) if isinstance(revision, str) else revision
    return usual(tuple(_all_heads(scripts, target) for target in wanted), heads)


@cache
def _filter_generated() -> None:
    """Keep `--autogenerate` from dropping peerupgrade's tables, and from repeating a contraction.

    The filter is registered with Alembic directly. Registering it as part of a plugin would add a
    line to the output of every project.
    """
    from alembic import util
    from alembic.autogenerate import comparators
    from alembic.operations.ops import DropTableOp

    def keep(context: Any, changes: UpgradeOps, _schemas: Any) -> Any:
        changes.ops[:] = [
            change
            for change in changes.ops
            if not (isinstance(change, DropTableOp) and change.table_name in OWN_TABLES)
        ]
        scripts = context.migration_context.script
        if scripts is not None and any(map(is_labelled, scripts.walk_revisions())):
            from peerupgrade.integrations.sql.autogenerate import leave_out_due

            leave_out_due(changes, scripts, context.connection)

    # Before 1.18, comparators have no priority and run in the order in which they were added.
    last: Any = (
        {"priority": util.DispatchPriority.LAST} if hasattr(util, "DispatchPriority") else {}
    )
    comparators.dispatch_for("schema", **last)(keep)


def _connection(context: MigrationContext) -> Connection | None:
    """Return an Alembic command's database connection, or None if the command only prints SQL."""
    return None if context.as_sql else context.connection


def _all_heads(scripts: ScriptDirectory, wanted: str) -> str:
    """Replace the Alembic target `head` by `heads` if any revision removes old parts of the schema.

    Such a revision may end a branch of its own, so `head` would be ambiguous. Likewise,
    `branch@head` becomes `branch@heads`. Other targets are returned unchanged.
    """
    branch, at, name = wanted.rpartition("@")
    has_more = name == "head" and any(
        label(script)[1] == CONTRACT for script in scripts.walk_revisions()
    )
    return f"{branch}{at}heads" if has_more else wanted
