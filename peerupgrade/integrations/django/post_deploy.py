"""Decides when the post-deploy migrations of a Django project run.

Theory of operation: Django's table of migrations says what is due. There are two proofs that the
release which still needs the old schema is gone:

- The raise to the `release` that a migration names. A hook then runs it, together with the earlier
  post-deploy migrations that it depends on, because every member has had those at least as long.
- A whole bake time in which all members have had the same post-deploy migrations
  (`core/raising/contractions.py`). This covers a migration that names no release, and one for which
  no hook is due, as in the first deploy with peerupgrade, or on a new store.

Only a raise makes the cluster refuse the old release. So each start also checks that the database
still has what the models map.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence
from contextlib import suppress
from hashlib import blake2b

from django.conf import settings
from django.db import Error as DatabaseError
from msgspec.structs import replace

from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.contractions import ContractionLimits, Wait
from peerupgrade.errors import ConfigError, DataError, VersionError
from peerupgrade.integrations.django.admission import check_deploy, check_models
from peerupgrade.integrations.django.connections import in_database_thread
from peerupgrade.integrations.django.pending import (
    Migration,
    apply,
    fill_required,
    post_deploy_migrations,
    read_pending,
    removed_but_mapped,
    unattended,
)
from peerupgrade.integrations.django.usage import note_node, record_cluster
from peerupgrade.integrations.occupancy import generation_of
from peerupgrade.runtime.life.late_contractions import read_contraction_limits
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.hook_callbacks import StepContext

_log = logging.getLogger("peerupgrade")

_PREFIX = "post-deploy-"
_CHECK_S = 5.0
_PAUSE_S = 2.0
# The share of the time that all members together may spend on searching for NULL. Each search reads
# a whole table.
_FILL_SHARE = 0.1
_FILL_PAUSE_MAX_S = 60.0


class PostDeploy:
    """The post-deploy migrations of one database. It implements `databases.Database`."""

    def __init__(self, node: Node, alias: str) -> None:
        self._node, self._alias = node, alias
        self.name = _PREFIX + alias
        self.fingerprint = ""
        self._next_fill_s = 0.0
        self._unfilled: Wait | None = None
        self._recorded_generation: str | None = None
        note_node(alias, node)

    async def register(self) -> None:
        """Add the hooks and the database to the node. Only at its start is Django surely set up."""
        if self.fingerprint:
            return
        self._add(*await in_database_thread(self._read))

    def register_late(self) -> None:
        """Add the hooks and the database to a running node. A faulty set-up is only logged."""
        if self._node.settings.standalone:
            return
        try:
            self._add(*self._read())
        except ConfigError as error:
            _log.error("No post-deploy migration will run: %s", error)
        else:
            internals_of(self._node).process.lifetime.registered()

    def _read(self) -> tuple[list[Migration], list[str]]:
        return post_deploy_migrations(self._alias), removed_but_mapped()

    def _add(self, migrations: Sequence[Migration], still_used: Sequence[str]) -> None:
        for release in set(filter(None, map(self._release, migrations))):
            register = internals_of(self._node).repeatable_migration
            register(str(release), self.name, last=True)(self._after_raise)
        # A member whose models still use a removed column counts as another release.
        names = " ".join([*map(str, migrations), *still_used])  # mutant: other models
        self.fingerprint = blake2b(names.encode(), digest_size=6).hexdigest()
        internals_of(self._node).application.databases.append(self)

    def _release(self, migration: Migration) -> Version | None:
        """Return the version that a migration names; None if it is absent, misspelt or retired."""
        if migration.release and isinstance(migration.release, str):
            with suppress(VersionError):
                return self._node.scheme.parse(migration.release)
        return None

    async def prepare(self, acting: Version | None) -> None:
        """Raise `RefusedError` if the release does not fit the database, at any acting version."""
        if self._node.settings.standalone:
            return
        try:
            async with asyncio.timeout(_CHECK_S):
                lacks_migrations = await in_database_thread(check_models, self._alias)
            # The database has answered. A large project takes longer to rehearse its migrations.
            if lacks_migrations:
                await in_database_thread(check_deploy, self._alias)
            await self._record_cluster()
        except (DatabaseError, TimeoutError) as error:  # Django starts without its database, too
            _log.warning("The database %r was not checked: %r", self._alias, error)

    async def _record_cluster(self) -> None:
        """Tell plain `migrate` that the cluster uses the database. `catch_up` tries again."""
        generation, cluster = generation_of(self._node), self._node.settings.cluster
        if generation == self._recorded_generation:
            return
        try:
            async with asyncio.timeout(_CHECK_S):
                await in_database_thread(record_cluster, self._alias, cluster, generation)
        except (DatabaseError, TimeoutError) as error:  # another member may create the same table
            _log.debug("The cluster was not recorded in the database %r: %r", self._alias, error)
        else:
            self._recorded_generation = generation

    async def catch_up(self, limits: ContractionLimits) -> Wait | None:
        """Run the due migrations that no hook will run, once the cluster allows it."""
        await self._record_cluster()
        pending = await in_database_thread(read_pending, self._alias)
        installed = internals_of(self._node).membership.config.installed
        due, waits = [], [await self._fill(pending, limits)]
        for migration in pending:
            release = self._release(migration)
            if not migration.is_post_deploy:
                reason = "`manage.py migrate --pre-deploy` has not applied it"
                waits.append(_named(migration, Wait(reason, needs_operator=True)))
            elif migration.release != "" and (release is None or release > installed):
                reason = f"its release {migration.release!r} is no version that this program has"
                waits.append(_named(migration, Wait(reason, needs_operator=True)))
            # The operator has skipped this migration on purpose, so it must not run unasked.
            elif (release, self.name) in limits.skipped:  # mutant: skipped migration
                reason = "its hook was skipped. Apply it with `manage.py migrate --now`"
                waits.append(_named(migration, Wait(reason, needs_operator=True)))
            # A migration that names no release may belong to the installed version.
            elif release is None and limits.data < installed:
                waits.append(_named(migration, Wait(f"the upgrade to {installed} is not complete")))
            elif release is None or release <= limits.data:
                due.append(migration)
            # An obstacle or a pending NOT NULL is reported now, and not only when the hook runs.
            elif migration.sets_not_null or migration.obstacle:
                wait = migration.obstacle or Wait(f"the upgrade to {release} is not complete")
                waits.append(_named(migration, wait))
        waits.insert(0, await self._run(due, limits.halt or limits.doubt))
        return _worst(waits) or await self._unattended()

    async def _fill(self, pending: Sequence[Migration], limits: ContractionLimits) -> Wait | None:
        if not any(migration.sets_not_null for migration in pending):
            return None
        if (began_s := time.monotonic()) >= self._next_fill_s:
            try:
                self._unfilled = await in_database_thread(fill_required, self._alias)
            except Exception as error:  # noqa: BLE001 - other migrations can still run
                reason = f"filling the rows with NULL in a required field {_failure(error)}"
                self._unfilled = Wait(reason, needs_operator=True)
            pause_s = (time.monotonic() - began_s) * len(limits.members) / _FILL_SHARE
            self._next_fill_s = time.monotonic() + min(pause_s, _FILL_PAUSE_MAX_S)
        return self._unfilled

    async def _unattended(self) -> Wait | None:
        names = {one.name for one in internals_of(self._node).application.databases}
        attended = {alias for alias in settings.DATABASES if _PREFIX + alias in names}
        for alias in sorted(settings.DATABASES.keys() - attended):
            with suppress(Exception):  # this process may lack the driver, or the right to connect
                async with asyncio.timeout(_CHECK_S):
                    if wait := await in_database_thread(unattended, alias, attended):
                        return wait
        return None

    async def _after_raise(self, context: StepContext) -> None:
        version = self._node.scheme.parse(context.version)
        while wait := await self._run_release(version):
            if wait.needs_operator:
                raise DataError(wait.reason)
            await context.save({"note": wait.reason})
            await asyncio.sleep(_PAUSE_S)
        # The hook reports its work as done, because it would otherwise count as skipped.
        await context.save(None, done=1, total=1)

    async def _run_release(self, version: Version) -> Wait | None:
        pending = await in_database_thread(read_pending, self._alias)
        limits = await read_contraction_limits(internals_of(self._node).connected, self)

        def is_proved(migration: Migration) -> bool:
            if not migration.is_post_deploy:
                return False
            if (release := self._release(migration)) is None:
                return migration.release == ""
            # The hook of a later release must not run a migration that an operator has skipped.
            # mutant: skipped earlier
            return release <= version and (release, self.name) not in limits.skipped

        named = [migration for migration in pending if self._release(migration) == version]
        needed = {key for migration in named for key in (migration.key, *migration.follows)}
        due = [
            migration for migration in pending if migration.key in needed and is_proved(migration)
        ]
        # After a raise, no bake time is needed. But a member with this version may still lack a
        # migration that was added to the version later.
        # mutant: divided hook
        return await self._run(due, limits.doubt if limits.is_divided else None)

    async def _run(self, due: Sequence[Migration], hindrance: Wait | None) -> Wait | None:
        """Apply each migration that can run, and return why another one waits.

        Raises:
            DataError: A migration has failed. Those that do not need it were still applied.
        """
        cleared: set[tuple[str, str]] = set()
        keys = {migration.key for migration in due}
        waits, failures = [], []
        for migration in due:
            wait = migration.obstacle
            if lacking := next((key for key in migration.needs if key not in keys), None):
                reason = f"it needs {'.'.join(lacking)}, which is neither applied nor due"
                wait = Wait(reason, needs_operator=True)
            # A hindrance, such as a process of the old release, makes all due migrations wait.
            if wait := wait or hindrance:  # mutant: old process
                waits.append(_named(migration, wait))
            # A migration that this one needs may have failed to copy the column that this one
            # drops.
            elif cleared.issuperset(migration.needs):  # mutant: failed copy
                try:
                    if await self._apply(migration):
                        cleared.add(migration.key)
                    else:
                        waits.append(_named(migration, Wait("another process is migrating")))
                except DataError as error:
                    failures.append(error)
        if failures:
            raise failures[0]
        return _worst(waits)

    async def _apply(self, migration: Migration) -> bool:
        try:
            is_applied = await in_database_thread(apply, self._alias, migration.key)
        except Exception as error:
            raise DataError(f"{migration} {_failure(error)}") from error
        if is_applied:
            _log.info("The post-deploy migration %s is applied.", migration)
        return is_applied


def _failure(error: Exception) -> str:
    cause = str(error).strip().partition("\n")[0]
    return f"has failed with {type(error).__name__}: {cause}"


def _worst(waits: Sequence[Wait | None]) -> Wait | None:
    return max(filter(None, waits), key=lambda wait: wait.needs_operator, default=None)


def _named(migration: Migration, wait: Wait) -> Wait:
    return replace(wait, reason=f"the migration {migration} waits, because {wait.reason}")
