"""Gives Alembic a hook around its commands; `integrations/alembic_commands.py` uses it."""

from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial, wraps
from typing import Any


@cache
def wrap_with_first_directory(around: Callable[..., Any]) -> None:
    """Arrange for Alembic's migration runner to be patched once a project's scripts are opened.

    The patch cannot be applied at once, because Alembic loads its plugins before it has defined the
    class to be patched, `MigrationContext`.
    """
    from alembic.script import ScriptDirectory

    create = ScriptDirectory.__init__

    @wraps(create)
    def created(scripts: ScriptDirectory, /, *args: Any, **options: Any) -> None:
        with suppress(ImportError, AttributeError):
            wrap_run_migrations(around)
        create(scripts, *args, **options)

    ScriptDirectory.__init__ = created  # type: ignore[assignment, method-assign]


@cache
def wrap_run_migrations(around: Callable[..., Any]) -> None:
    """Let `around` run each command. It gets the context, and the original call."""
    from alembic.runtime.migration import MigrationContext

    run_migrations = MigrationContext.run_migrations

    @wraps(run_migrations)
    def run(context: MigrationContext, /, *args: Any, **options: Any) -> Any:
        return around(context, partial(run_migrations, context, *args, **options))

    MigrationContext.run_migrations = run  # type: ignore[assignment, method-assign]
