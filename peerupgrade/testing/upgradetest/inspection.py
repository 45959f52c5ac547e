"""Watches what a deploy does to the data, and says what could not be watched."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from peerupgrade.base.wording.sentences import counted
from peerupgrade.testing.upgradetest.answers import Answers
from peerupgrade.testing.upgradetest.database.changes import (
    changed_definitions,
    lost_rows,
    missed_changes,
)
from peerupgrade.testing.upgradetest.database.keys import changed_keys
from peerupgrade.testing.upgradetest.database.locations import (
    NAME_A_DATABASE,
    named_in,
    read_database,
    sqlite_files,
)
from peerupgrade.testing.upgradetest.database.schema import Schema, UnreadableError, is_history
from peerupgrade.testing.upgradetest.differences import changed_migrations
from peerupgrade.testing.upgradetest.forgotten import ForgottenMigrations
from peerupgrade.testing.upgradetest.plan import how_to_accept
from peerupgrade.testing.upgradetest.result import (
    Incompatibility,
    NotTestedError,
    StageError,
    UpgradeTestResult,
)
from peerupgrade.testing.upgradetest.rounds import Rounds
from peerupgrade.testing.upgradetest.site import NEW, OLD, Site

_NAMES_SHOWN = 5


class Inspection:
    """Adds findings about the data to a result.

    Attributes:
        breaks_schema: A changed definition has failed the test. Only the upgrade can be its cause.
    """

    def __init__(self, site: Site, result: UpgradeTestResult) -> None:
        self._site, self._plan, self._result = site, site.plan, result
        self._added, self._edited = changed_migrations(site.directories[OLD], site.directories[NEW])
        self._forgotten = ForgottenMigrations(site)
        self._first: dict[str | Path, Schema] = {}
        self._upgraded: dict[str | Path, Schema] = {}
        self._linked: dict[str | Path, str] = {}
        self._unreadable: dict[str | Path, str] = {}
        self._installed_s, self.breaks_schema = 0.0, False

    async def _read(self) -> dict[str | Path, Schema]:
        data, schemas = self._site.data, {}
        ignored = dict.fromkeys(self._site.stand_ins.ignored, "")
        names = self._linked | named_in(self._site.variables | ignored | self._site.settings())
        names |= {data / name: f"{{data}}/{name}" for name in sqlite_files(data)}
        for location, name in names.items():
            if location in self._unreadable:
                continue
            try:
                schemas[location] = await asyncio.to_thread(read_database, location)
            except UnreadableError as error:
                problem = f"the database in {name} cannot be read: {error}"
                if location in self._first:
                    raise NotTestedError(problem, "Correct that, and try again.") from None
                self._unreadable[location] = problem
        return schemas

    def mark_installed(self) -> None:
        """Note the time. An SQLite file that is written later is data, and no part of a release."""
        self._installed_s = time.time()

    async def sees_tables(self) -> bool:
        """Return False if no database of the test has a table, as far as they can be read."""
        own = sqlite_files(self._site.directories[OLD], self._installed_s)
        has_tables = any(schema.tables for schema in (await self._read()).values())
        return has_tables or bool(self._unreadable) or any(own)

    async def begin(self) -> None:
        """Read the databases as the old release has made them."""
        old, new = self._site.directories[OLD], self._site.directories[NEW]
        if removed := changed_migrations(new, old)[0]:
            problem = f"the new release lacks migrations of the old one: {_some(removed)}"
            remedy = f"If your branch is behind {self._plan.old}, merge or rebase, and test again."
            self._add([Incompatibility("removed migrations", problem, remedy, "warning")])
        if not self._plan.check:
            for name in sqlite_files(old, self._installed_s):
                (new / name).parent.mkdir(parents=True, exist_ok=True)
                (new / name).unlink(missing_ok=True)
                (new / name).symlink_to(old / name)
                self._linked[old / name] = str(name)
        self._first = await self._read()
        if self._plan.check:
            self._require_shared(OLD)
        if not self._plan.check and not self._rows():
            problem = next(iter(self._unreadable.values()), "no database with a table was found")
            remedy = "Correct that, or give --check." if self._unreadable else NAME_A_DATABASE
            raise NotTestedError(f"there is no check, and {problem}", remedy)
        await self._forgotten.begin()

    def _rows(self) -> list[tuple[str, int | None]]:
        tables = (pair for schema in self._first.values() for pair in schema.tables.items())
        return sorted(
            ((name, table.rows) for name, table in tables if not is_history(name)), key=str
        )

    @property
    def is_disposable(self) -> bool:
        """Whether a second test would begin with empty databases, as far as can be seen."""
        places = [*self._first, *self._unreadable]
        are_ours = all(Path(place).is_relative_to(self._site.top) for place in places)
        return bool(self._plan.reset or (places and are_ours))

    @property
    def is_unchanged(self) -> bool:
        """Whether the latest comparison found the same schemas and records of migrations."""
        return self._upgraded == self._first

    async def start_fresh(self) -> None:
        """Empty the databases, then prepare and start the new release alone."""
        await self._site.stop()
        for file in self._linked:
            for suffix in ("", "-wal", "-shm", "-journal"):
                await asyncio.to_thread(Path(f"{file}{suffix}").unlink, missing_ok=True)
        await self._site.reset()
        await self._site.prepare(NEW)
        await self._site.start(NEW)

    def _require_shared(self, release: str) -> None:
        for file in sqlite_files(self._site.directories[release], self._installed_s):
            name = f"unshared {file}"
            problem = f"the {release} release has its own copy of the database {file}"
            remedy = (
                "Let the application read the path from a variable (Django: in DATABASES), and"
                " point that at {data}, as in --env DATABASE_URL=sqlite:///{data}/db."
            )
            # Such a file may be a cache, unless it is the only database that the old release has.
            has_shared = self._rows() or (self._unreadable and any(self._site.data.iterdir()))
            if release == OLD and not has_shared:
                self._refuse(name, problem, remedy)
            else:
                self._add([Incompatibility(name, problem, remedy, "warning")])

    def _refuse(self, name: str, problem: str, remedy: str) -> None:
        if name not in self._plan.accept:
            raise NotTestedError(problem, f"{remedy} {how_to_accept(*self._plan.accept, name)}")
        self._add([Incompatibility(name, problem, remedy)])

    def _add(self, findings: Iterable[Incompatibility]) -> bool:
        """Record findings, and return True if one of them fails the test."""
        has_failure = False
        for finding in findings:
            if finding.name in self._plan.accept:
                finding.level = "accepted"
            if finding not in self._result.findings:
                self._result.findings.append(finding)
            has_failure |= finding.level == "failure"
        return has_failure

    @asynccontextmanager
    async def around(self, rounds: Rounds, *, is_start: bool) -> AsyncIterator[None]:
        """Compare the data around `prepare`, or around a server's start, which may migrate too."""
        site, tested = self._site, self._result.tested
        answers = Answers(site.proxy.session, rounds.latest)
        with site.waiting_for_application():
            await answers.remember()
        await site.let_workers_finish()
        await rounds.hear_out(is_usual=True)  # a repeated request may ask for a deleted item
        before = await self._read()
        yield
        after = await self.compare_definitions()
        if is_start and after == before:
            return
        for location, schema in before.items():
            self._add(lost_rows(schema, after.get(location, Schema())))
        if not self.breaks_schema:
            with site.waiting_for_application():
                self._add(await answers.compare())
            tested.answers = max(tested.answers, len(answers))

    async def compare_definitions(self) -> dict[str | Path, Schema]:
        """Compare the schemas with those of the old release, and return them."""
        now = self._upgraded = await self._read()
        self._result.tested.tables = [name for name, _ in self._rows()]
        # Only a check can show that the old release does not use what it does not name.
        code = self._site.sources[OLD] if self._plan.check else None
        for location, first in self._first.items():
            schema = now.get(location, Schema())
            self.breaks_schema |= self._add(changed_definitions(first, schema, code))
            self.breaks_schema |= self._add(changed_keys(first, schema, self._site.sources[OLD]))
            for other in now.keys() - self._first.keys():
                is_twin = first.tables and first.tables.keys() <= now[other].tables.keys()
                if is_twin and now.get(location) == first:
                    self._refuse(
                        f"unshared {Path(other).name}",
                        f"the new release has created a database of its own, {Path(other).name}",
                        "Let both releases use the same file.",
                    )
        if self._plan.check and not self.breaks_schema:
            self._require_shared(NEW)
        return now

    def require_no_finding(self) -> None:
        """Raise `StageError` if a finding is neither a warning nor accepted."""
        if failures := [one.name for one in self._result.findings if one.level == "failure"]:
            raise StageError(f"the migration is not safe for the old release: {_some(failures)}")

    async def require_migrated(self) -> None:
        """Raise `NotTestedError` if the releases' migrations differ, and nothing has run them."""
        plan, now = self._plan, await self._read()
        is_ordered = bool(plan.prepare or re.search(r"migrat|\bupgrade\b", plan.run))
        if any(now.get(location) != first for location, first in self._first.items()):
            return
        is_unseen = self._unreadable or not self._rows()
        if is_unseen and (is_ordered or self._site.sources[NEW].may_migrate()):
            return  # `gaps` says that nothing could be seen
        remedy = "Give the command that runs it, as in --prepare 'alembic upgrade head'."
        if is_ordered:
            remedy = (
                "Neither the schema nor the record of migrations has changed. Correct --prepare;"
                " or, if the database had this migration before the test, empty it with --reset."
            )
        for file in self._added if is_ordered else self._added + self._edited:
            self._refuse(f"not-run {file}", f"nothing has run the migration {file}", remedy)

    async def require_none_forgotten(self) -> None:
        """Raise `NotTestedError` if the new release needs a migration that it does not have."""
        schemas = (await self._read()).values()
        tables = {name: table for schema in schemas for name, table in schema.tables.items()}
        if self._add(await self._forgotten.find(tables)):
            remedy = "Write the migration, and test again."
            raise NotTestedError("the new release lacks a migration", remedy)
        if not self._forgotten.is_certain and not self._plan.check:
            self._result.not_tested.append(
                "Whether the new release lacks a migration. To find out, add `alembic check`,"
                " `manage.py makemigrations --check` or the like to --prepare."
            )

    async def require_edits_applied(self) -> None:
        """Raise `StageError` if an edited migration changes only the schema of a new database.

        This empties the databases, so no later step can see the upgraded ones.
        """
        if not self._edited:
            return
        edits = f"edits to migrations that the old release has run ({_some(self._edited)})"
        gaps = self._result.not_tested
        if not self.is_disposable or not self._rows():
            gaps.append(f"The {edits}. They need the database's URL and --reset.")
            return
        self._site.tell("trying the edited migrations on empty data")
        try:
            await self.start_fresh()
            fresh = await self._read()
        except StageError as error:
            gaps.append(f"The {edits}. On empty data, {error.failure.reason}.")
            return
        gaps.append(f"What the edited migrations do to rows: {_some(self._edited)}.")
        for location, upgraded in self._upgraded.items():
            self.breaks_schema |= self._add(missed_changes(fresh.get(location, Schema()), upgraded))
        if self.breaks_schema:
            raise StageError(
                f"an existing database does not get the {edits}",
                remedy="Restore those files, and add a migration. Each one runs only once.",
            )

    def gaps(self) -> Iterator[str]:
        """Yield a sentence about each part of the data that was not compared."""
        for problem in self._unreadable.values():
            yield f"The schema and whether the migrations ran, because {problem}."
        if not self._unreadable and not self._rows():
            yield (
                "The schema and whether the migrations ran, because no SQL database was found. If"
                " there is one, give its URL with --env DATABASE_URL=URL."
            )
        if empty := [name for name, rows in self._rows() if rows == 0]:
            yield f"What happens to rows in {counted(len(empty), 'empty table')}: {_some(empty)}."


def _some(names: Sequence[str]) -> str:
    more = len(names) - _NAMES_SHOWN
    return ", ".join(names[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
