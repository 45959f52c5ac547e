"""Keeps a test from the databases that only the caller's shell or the releases' files name.

Theory of operation: a shell has variables for all kinds of work, and one of them may name the
database that the application would migrate. Nothing shows in advance which ones it uses, so its
commands get stand-ins. For an SQLite file with data, that is a copy. For a server, it is a local
port that only notes a connection. After such a connection, the test ends if the real database has
data, and otherwise starts over with it.

A variable that a release or a command names is probably used. Its server is examined at once, so
that the usual test runs only once. No other server is contacted.

A URL in a file, such as `alembic.ini`, is replaced in the copies of the releases. It may be a mere
default that is never used. If it is used, the test ends, and its server is never contacted. An
SQLite file outside the copy is replaced by a new one.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path

from peerupgrade.testing.upgradetest.database.locations import (
    data_in,
    inherited_variables,
    named_in,
    refusal,
    refuse_inherited_data,
    with_file,
)
from peerupgrade.testing.upgradetest.database.written import is_given, replace_urls, written_urls

STAND_IN = "stand_in"  # the name of the database behind each local port


class StandIns:
    """The stand-ins of one test.

    Args:
        directory: Where to keep copies.
        stack: Closes the ports.

    Attributes:
        used: The variables and files whose port has had a connection.
        files: The files whose URL of a server was replaced.
    """

    def __init__(self, directory: Path, stack: AsyncExitStack) -> None:
        self._directory, self._stack = directory, stack
        self.used: set[str] = set()
        self.files: set[str] = set()
        self._replaced: dict[str, str] = {}  # the shell's values
        self._copies: dict[str, tuple[Path, int]] = {}  # each with its time of modification
        self._named: set[str] = set()

    def choose(
        self,
        settings: Mapping[str, str],
        is_named: Callable[[str], bool],
        allowed: Collection[str],
        *,
        may_destroy: bool,
    ) -> None:
        """Decide which variables get a stand-in. This reads databases, and so blocks.

        Raises:
            NotTestedError: A release has the address of a database with data in its own files.
        """
        for name, value in inherited_variables(settings).items():
            for location in named_in({name: value}) if name not in allowed else ():
                if is_named(name):
                    self._named.add(name)
                elif not may_destroy and is_named(str(location).rpartition("://")[2]):
                    refuse_inherited_data(settings, {name})  # no stand-in would be used
                is_examined = name in self._named or isinstance(location, Path)
                if not is_examined or (not may_destroy and data_in(location)):
                    self._replaced[name] = value

    def choose_like(self, earlier: StandIns) -> None:
        """Decide as an earlier test did, which has since filled the databases that it could use."""
        self._replaced, self._named = earlier._replaced, earlier._named

    async def open(self) -> dict[str, str]:
        """Create the stand-ins, and return their variables, or raise `NotTestedError`."""
        variables, copies = {}, dict[Path, Path]()
        for name, value in self._replaced.items():
            for location in named_in({name: value}):
                if isinstance(location, str):
                    variables[name] = await self._listen(name, location)
                    continue
                if location not in copies:
                    copies[location] = self._directory / f"shell-{len(copies)}-{location.name}"
                    await asyncio.to_thread(_copy, name, location, copies[location])
                self._copies[name] = copies[location], copies[location].stat().st_mtime_ns
                variables[name] = with_file(value, copies[location])
        return variables

    async def replace_in(self, tops: Iterable[Path], given: Collection[str], data: Path) -> None:
        """Replace the URLs in the copies of the releases, except for the `given` databases."""
        stand_ins: dict[tuple[str, str], str] = {}
        for top in tops:
            for file, urls in await asyncio.to_thread(list, written_urls(top)):
                name, others = str(file.relative_to(top)), {}
                for url in sorted(one for one in urls if not is_given(one, given)):
                    if url.startswith("sqlite"):
                        own = Path(url.partition(":")[2].partition("?")[0]).name
                        stand_ins[name, url] = with_file(url, data / own)
                    elif (name, url) not in stand_ins:
                        self.files.add(name)
                        stand_ins[name, url] = await self._listen(name, url)
                    others[url] = stand_ins[name, url]
                if others:
                    await asyncio.to_thread(replace_urls, file, others)

    async def _listen(self, name: str, url: str) -> str:
        loop = asyncio.get_running_loop()
        server = await loop.create_server(
            partial(_Trap, partial(self.used.add, name)), "127.0.0.1", 0
        )
        self._stack.callback(server.close)
        scheme, port = url.partition("://")[0], server.sockets[0].getsockname()[1]
        # Nothing else of the URL is kept, because an option can name a host, too.
        user = "" if scheme.startswith("jdbc:") else "nobody:none@"
        return f"{scheme}://{user}127.0.0.1:{port}/{STAND_IN}"

    def _is_written(self, name: str) -> bool:
        file, copied_ns = self._copies[name]
        is_same = file.exists() and file.stat().st_mtime_ns == copied_ns
        return not is_same or Path(f"{file}-wal").exists()

    @property
    def copies_in_use(self) -> set[str]:
        """The variables whose copy the application has written to, or probably reads."""
        return {name for name in self._copies if name in self._named or self._is_written(name)}

    @property
    def ignored(self) -> set[str]:
        """The variables whose stand-ins say nothing about the upgrade."""
        return self._replaced.keys() - self.copies_in_use

    def empty(self) -> None:
        """Delete the copies that the application has written to."""
        for name in filter(self._is_written, self._copies):
            for suffix in ("", "-wal", "-shm", "-journal"):
                Path(f"{self._copies[name][0]}{suffix}").unlink(missing_ok=True)


class _Trap(asyncio.Protocol):
    def __init__(self, note: Callable[[], None]) -> None:
        self._note = note

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._note()
        transport.close()


def _copy(name: str, original: Path, copy: Path) -> None:
    try:
        with (
            closing(sqlite3.connect(f"{original.as_uri()}?mode=rw", uri=True)) as source,
            closing(sqlite3.connect(copy)) as target,
        ):
            # This fails if the file is locked, whereas the backup would wait for ever.
            source.executescript("BEGIN; SELECT count(*) FROM sqlite_master")
            source.backup(target)
    except sqlite3.Error as error:
        raise refusal(name, f"may have data, and cannot be copied: {error}") from None
