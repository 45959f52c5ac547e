"""Adapts `alembic upgrade` to projects whose revisions name a release and a phase.

Alembic loads this module as a plugin. Containers run `alembic upgrade head` when they start, while
others still have the earlier release. So the command then

- leaves contractions (revisions that remove old columns) to the cluster. It marks them as applied,
  and as due in the table `peerupgrade_revisions`; `Schema` runs them later. Only a new database
  gets them at once.
- changes nothing if a later release has already added to the database's schema.
- reads the target `head` as `heads`, because each contraction ends a branch of its own. So does
  `alembic stamp`.
- waits while another container runs the command, if the database is PostgreSQL.

`alembic downgrade` does not revert contractions that are only marked. `alembic check` and
`alembic revision --autogenerate` ignore the tables of peerupgrade.

Theory of operation: Alembic loads its plugins in every project of an environment, with any release
of SQLAlchemy, and has no hook for its commands. So `setup` wraps one public method,
`MigrationContext.run_migrations`. Only if the project has a revision of ours does the wrapper take
a lock, and replace three private methods of that command's `ScriptDirectory` object. Any other
project runs as if peerupgrade were absent, unless its database shows that a later release of the
project has such revisions.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import cache, partial, wraps
from types import ModuleType
from typing import TYPE_CHECKING, Any

from sqlalchemy import Column, MetaData, String, Table, inspect, select
from sqlalchemy.schema import CreateTable

from peerupgrade.errors import ConfigError

if TYPE_CHECKING:  # this module is loaded while Alembic is
    from alembic.operations.ops import UpgradeOps
    from alembic.runtime.migration import MigrationContext, RevisionStep, StampStep
    from alembic.runtime.plugins import Plugin
    from alembic.script import Script, ScriptDirectory
    from sqlalchemy import Connection

log = logging.getLogger("alembic.runtime.migration")  # shown by Alembic's own configuration

EXPAND, CONTRACT = "expand", "contract"
DUE = "due"  # phase of a contraction that the cluster has not run yet
FENCE_TABLE = "peerupgrade_fence"
_TABLE = Table(
    "peerupgrade_revisions",
    MetaData(),
    Column("revision", String(255), primary_key=True),
    Column("phase", String(16), nullable=False),
)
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
        _wrap_run_migrations()
        return
    try:
        _wrap_with_first_directory()
    except Exception as error:  # noqa: BLE001 - or no project could import Alembic
        log.info("The plugin of peerupgrade is not active (%r): call its setup() in env.py", error)


@cache
def _wrap_with_first_directory() -> None:
    """Arrange for Alembic's migration runner to be patched once a project's scripts are opened.

    The patch cannot be applied at once, because Alembic loads its plugins before it has defined the
    class to be patched, `MigrationContext`.
    """
    from alembic.script import ScriptDirectory

    create = ScriptDirectory.__init__

    @wraps(create)
    def created(scripts: ScriptDirectory, /, *args: Any, **options: Any) -> None:
        with suppress(ImportError, AttributeError):
            _wrap_run_migrations()
        create(scripts, *args, **options)

    ScriptDirectory.__init__ = created  # type: ignore[assignment, method-assign]


@cache
def _wrap_run_migrations() -> None:
    from alembic.runtime.migration import MigrationContext

    run_migrations = MigrationContext.run_migrations

    @wraps(run_migrations)
    def run(context: MigrationContext, /, *args: Any, **options: Any) -> Any:
        with ExitStack() as stack:
            _prepare_command(context, stack)
            return run_migrations(context, *args, **options)

    MigrationContext.run_migrations = run  # type: ignore[assignment, method-assign]


def _prepare_command(context: MigrationContext, stack: ExitStack) -> None:
    """Adapt the running Alembic command to peerupgrade's revisions, until `stack` is closed.

    These are revisions that name a release, and say whether they add to the schema or remove from
    it. The command is patched to postpone the removals, for example. Only the patches that the
    project needs are applied.
    """
    scripts, is_ours = None, False
    # Whatever fails here must not stop a project. Alembic reports broken revisions by itself.
    with suppress(Exception):
        _protect_own_tables()
    with suppress(Exception):
        if _may_migrate(context):
            scripts = context.script
            is_ours = scripts is not None and any(map(_is_labelled, scripts.walk_revisions()))
    if scripts is None:
        return

    def replace(name: str, steps: Callable[..., Any]) -> None:
        own = vars(scripts)
        if name in own:
            stack.callback(own.__setitem__, name, own[name])
        else:
            stack.callback(own.pop, name, None)
        own[name] = partial(steps, context, scripts, getattr(scripts, name))

    if is_ours:
        _require_known_alembic()
        replace("_upgrade_revs", _upgrade_steps)
        replace("_downgrade_revs", _downgrade_steps)
        replace("_stamp_revs", _stamp_steps)
        connection = _connection(context)
        if connection is not None and connection.dialect.name == "postgresql":
            from peerupgrade.integrations.alembic_lock import exclusive

            stack.enter_context(exclusive(connection))
    with suppress(AttributeError, TypeError):
        replace("_upgrade_revs", _no_steps_if_ahead)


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
    _context: MigrationContext,
    scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    destination: str,
    current_rev: Any,
) -> list[RevisionStep]:
    steps = usual(_all_heads(scripts, destination), current_rev)
    for step in steps:
        is_due = bool(current_rev) and label(step.revision)[1] == CONTRACT
        step.migration_fn = recorded(step.revision, None if is_due else step.migration_fn)
    return steps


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
            unknown = sorted(set(heads) - known)
            connection = _connection(context)
            stored = phases(connection) if unknown and connection is not None else {}
            if unknown and all(stored.get(head) in (EXPAND, DUE) for head in unknown):
                names = ", ".join(unknown)
                log.info("A later release has expanded the database (%s): nothing to do", names)
                return []
        raise


def _downgrade_steps(
    context: MigrationContext,
    _scripts: ScriptDirectory,
    usual: Callable[..., list[RevisionStep]],
    destination: str,
    current_rev: Any,
) -> list[RevisionStep]:
    from alembic.util import CommandError

    steps = usual(destination, current_rev)
    connection = _connection(context)
    known = phases(connection) if connection is not None else {}
    for step in steps:
        script = step.revision
        phase = known.get(script.revision) if connection is not None else label(script)[1]
        if connection is None and phase == CONTRACT:
            raise CommandError(
                f"--sql cannot revert the contraction {script.revision}, because only the database"
                " knows whether the cluster has run it: run this downgrade without --sql"
            )
        if phase:
            step.migration_fn = _reverting(script, step.migration_fn, phase)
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
def _protect_own_tables() -> None:
    """Keep `--autogenerate` from dropping peerupgrade's tables, which a project's models lack.

    The filter is registered with Alembic directly. Registering it as part of a plugin would add a
    line to the output of every project.
    """
    from alembic import util
    from alembic.autogenerate import comparators
    from alembic.operations.ops import DropTableOp

    def keep(_context: Any, changes: UpgradeOps, _schemas: Any) -> Any:
        changes.ops[:] = [
            change
            for change in changes.ops
            if not (
                isinstance(change, DropTableOp) and change.table_name in (_TABLE.name, FENCE_TABLE)
            )
        ]

    # Before 1.18, comparators have no priority and run in the order in which they were added.
    last: Any = (
        {"priority": util.DispatchPriority.LAST} if hasattr(util, "DispatchPriority") else {}
    )
    comparators.dispatch_for("schema", **last)(keep)


# --- revisions and their phases -------------------------------------------------------------------


def _texts(script: Script) -> tuple[str, str]:
    """Return an Alembic revision's variables `release` and `phase`; "" for any that is not text.

    They tell peerupgrade when to run the revision. But a revision may use these names for something
    else, such as a table.
    """
    release, phase = (getattr(script.module, name, "") for name in ("release", "phase"))
    return release if isinstance(release, str) else "", phase if isinstance(phase, str) else ""


def _is_labelled(script: Script) -> bool:
    release, phase = _texts(script)
    return bool(release) and phase in (EXPAND, CONTRACT)


def label(script: Script) -> tuple[str, str]:
    """Return the release and the phase that an Alembic revision declares, or two empty strings.

    The phase says whether the revision adds to the schema (`expand`) or removes from it
    (`contract`). Call this only in projects that use peerupgrade. There, declaring only one of the
    two is a mistake that would let a removal run at once.

    Raises:
        ConfigError: The revision has only one of the two, or an unknown phase.
    """
    release, phase = _texts(script)
    if _is_labelled(script):
        return release, phase
    if release or phase in (EXPAND, CONTRACT):
        raise ConfigError(
            f"revision {script.revision} has release {release!r} and phase {phase!r}",
            hint=f"give both as strings, and {EXPAND!r} or {CONTRACT!r} as the phase; rename a"
            " variable that means something else",
        )
    return "", ""


def recorded(script: Script, upgrade: Callable[..., None] | None) -> Callable[..., None]:
    """Wrap an Alembic revision's `upgrade` function to note in the database that it has run.

    The note says whether the revision adds to the schema (`expand`) or removes from it
    (`contract`). Pass None as `upgrade` to postpone a removal until no node needs the old schema.
    The returned function then only notes that the revision is still due.
    """
    release, phase = label(script)
    if not phase:
        assert upgrade is not None
        return upgrade

    @wraps(upgrade or script.module.upgrade)  # Alembic logs the name
    def run(**options: Any) -> None:
        from alembic import op

        if upgrade is not None:
            upgrade(**options)
        else:
            log.info(
                "Revision %s is left to the cluster: it runs once all nodes act at %s",
                script.revision,
                release,
            )
        _forget(script)
        row = {"revision": script.revision, "phase": phase if upgrade is not None else DUE}
        op.execute(_TABLE.insert().values({name: op.inline_literal(row[name]) for name in row}))

    return run


def _reverting(script: Script, downgrade: Callable[..., None], phase: str) -> Callable[..., None]:
    """Wrap an Alembic revision's `downgrade` function to also delete our note about the revision.

    `phase` is what that note in the database says. If it says `due`, the revision was postponed and
    has never run, so its `downgrade` is skipped.
    """

    @wraps(downgrade)
    def run(**options: Any) -> None:
        if phase != DUE:
            downgrade(**options)
        _forget(script)

    return run


def _forget(script: Script) -> None:
    """Delete our note of an Alembic revision's progress from the table `peerupgrade_revisions`.

    The SQL contains its values as literals, because `alembic --sql` does not print bound
    parameters.
    """
    from alembic import op

    op.execute(CreateTable(_TABLE, if_not_exists=True))
    op.execute(_TABLE.delete().where(_TABLE.c.revision == op.inline_literal(script.revision)))


def phases(connection: Connection) -> dict[str, str]:
    """Return the phase (expand, contract or due) that a database records for each revision.

    `expand` marks a revision that has added to the schema, `contract` one that has removed from it,
    and `due` a removal that the cluster has yet to run.
    """
    if not inspect(connection).has_table(_TABLE.name):
        return {}
    return {row.revision: row.phase for row in connection.execute(select(_TABLE))}


def _connection(context: MigrationContext) -> Connection | None:
    """Return an Alembic command's database connection, or None if the command only prints SQL."""
    return None if context.as_sql else context.connection


def _all_heads(scripts: ScriptDirectory, wanted: str) -> str:
    """Replace the Alembic target `head` by `heads` if any revision removes old parts of the schema.

    Each such revision ends a branch of its own, so `head` would be ambiguous. Likewise,
    `branch@head` becomes `branch@heads`. Other targets are returned unchanged.
    """
    branch, at, name = wanted.rpartition("@")
    has_more = name == "head" and any(
        label(script)[1] == CONTRACT for script in scripts.walk_revisions()
    )
    return f"{branch}{at}heads" if has_more else wanted
