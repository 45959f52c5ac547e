"""Stops a test before its migration tool reaches a database that the test was not given.

A URL in a variable of the shell or in a file gets a stand-in; see `database.stand_ins`. This module
covers the projects that name their database in another way. Django and Alembic are asked which
databases they would use: with the plan's own command if that calls them, and otherwise, since a
script may call them, through the release's `manage.py`, settings module or `alembic.ini`. Alembic
may not answer, so the test also goes on only if the old release's tables are in a known database.
"""

from __future__ import annotations

import json
import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from peerupgrade.base.reading import bounded
from peerupgrade.testing.upgradetest.database.stand_ins import STAND_IN
from peerupgrade.testing.upgradetest.database.written import is_given
from peerupgrade.testing.upgradetest.forgotten import comparing_command, django_command
from peerupgrade.testing.upgradetest.plan import how_to_accept
from peerupgrade.testing.upgradetest.result import NotTestedError
from peerupgrade.testing.upgradetest.site import COMPARISON, NEW, OLD, UNSEEN, Site

_READ_A_VARIABLE = (
    "Let both releases read their database from a variable, and name a disposable one, as in"
    " --env DATABASE_URL=sqlite:///{data}/db. If the database that they use now is disposable, give"
    " its URL with --env DATABASE_URL=URL."
)
# These run in the release's own Python, which need not have peerupgrade. They open no connection.
_ASK_DJANGO = """
import json
from django.conf import settings
for one in settings.DATABASES.values():
    place = [str(one.get(key) or "") for key in ("ENGINE", "HOST", "PORT", "NAME")]
    print("database:", json.dumps(place))
print("all databases are listed")
"""
_ASK_ALEMBIC = """
import json, os, alembic.config, sqlalchemy
@sqlalchemy.event.listens_for(sqlalchemy.engine.Engine, "do_connect")
def tell(dialect, record, words, options):
    name = options.get("dbname") or options.get("database") or options.get("db")
    name = words[0] if dialect.name == "sqlite" else name
    place = dialect.name, options.get("host"), options.get("port"), name
    print("database:", json.dumps([str(one or "") for one in place]), flush=True)
    os._exit(0)
alembic.config.main()
"""
_SHELL = f"shell -c {shlex.quote(_ASK_DJANGO)}"
_ALEMBIC = re.compile(
    r"(?:(?P<python>\S+) -m |(?<!\S)(?P<bin>\S*/)?)alembic(?= [^&]*check$| check$)"
)
_SETTINGS = re.compile(
    r"""(?:--settings[= ]|DJANGO_SETTINGS_MODULE\W{1,6})["']?([a-zA-Z_][\w.]*)"""
)


class _Question(NamedTuple):
    command: str
    needs_answer: bool = False  # nothing else would show which databases Django uses


def migrating_command(site: Site) -> str:
    """Return the command of the plan that calls Django or Alembic to migrate; "" if none does."""
    return next(filter(comparing_command, (site.plan.prepare, site.plan.run)), "")


async def require_given(site: Site) -> None:
    """Raise `NotTestedError` if the migration tool can be seen to use another database."""
    if UNSEEN in site.plan.accept:
        return
    if site.leads_out(migrating_command(site)):
        raise NotTestedError(
            "a command has an absolute path into your project, so it would migrate your own"
            " database, and not that of a copy",
            f"Use a relative path. {how_to_accept(*site.plan.accept, UNSEEN)}",
        )
    for release in (OLD, NEW):
        for question in _questions(site, release):
            process = await site.run(COMPARISON, question.command, release)
            for printed in re.findall(r"(?m)^database: (\[.*\])", text := process.text(0)):
                engine, host, port, name = json.loads(printed)
                if name and not _is_allowed(site, engine, host, port, name):
                    raise refusal(site, f"the {release} release would migrate the database {name}")
            if question.needs_answer and not re.search(r"(?m)^all databases are listed", text):
                raise NotTestedError(
                    f"Django does not say which databases the {release} release would migrate",
                    "Give the variables that its settings need with --env, or call `manage.py"
                    f" migrate` in --prepare itself. {how_to_accept(*site.plan.accept, UNSEEN)}",
                    {process.name: process.output()},
                )


def _questions(site: Site, release: str) -> Iterator[_Question]:
    """Yield the commands that print the databases of a release."""
    command, home = migrating_command(site), site.directories[release]
    if asking := django_command(command, _SHELL):
        yield _Question(asking)
        return
    asking = f"-c {shlex.quote(_ASK_ALEMBIC)}"
    if found := _ALEMBIC.search(comparing := comparing_command(command)):
        python = found["python"] or f"{found['bin'] or ''}python"
        options = comparing[found.end() :].removesuffix("check")
        yield _Question(f"{comparing[: found.start()]}{python} {asking}{options}current")
        return
    source = site.sources[release]
    for file in source.topmost("alembic.ini", "script_location"):
        yield _Question(_in_python(file.parent, f"{asking} current"))
    # A script may choose other settings than `manage.py` does.
    chosen = [f" --settings {one}" for one in _settings_in_commands(site, home)]
    if managers := source.topmost("manage.py", "django"):
        for file in managers:
            for option in chosen or [""]:
                asking = _in_python(file.parent, f"manage.py {_SHELL}{option}")
                yield _Question(asking, needs_answer=True)
        return
    if not chosen and "DJANGO_SETTINGS_MODULE" in site.variables | site.settings():
        chosen = [""]
    for option in chosen:
        yield _Question(_in_python(home, f"-m django {_SHELL}{option}"), needs_answer=bool(option))
    for file in () if chosen else source.topmost("[aw]sgi.py", "DJANGO_SETTINGS_MODULE"):
        for module in _SETTINGS.findall(_text_of(file)):
            yield _Question(_in_python(home, f"-m django {_SHELL} --settings {module}"))


def _settings_in_commands(site: Site, home: Path) -> list[str]:
    """Return the settings modules that the commands name, or the scripts which they call."""
    commands = f"{site.plan.prepare} {site.plan.run} {site.plan.reset}"
    words = [
        "Makefile" if one == "make" else one for one in re.findall(r"[\w./-]{1,200}", commands)
    ]
    scripts = [home / one for one in words if not one.startswith("/") and "manage.py" not in one]
    texts = [_text_of(one) for one in scripts if one.is_file()]
    return sorted(set(_SETTINGS.findall("\n".join([commands, *texts]))))


def _in_python(directory: Path, words: str) -> str:
    """Return a command that tries the release's Python, and then that of the test."""
    own = shlex.quote(sys.executable)
    return f"cd {shlex.quote(str(directory))} && (python {words} || {own} {words})"


def _is_allowed(site: Site, engine: str, host: str, port: str, name: str) -> bool:
    given = [*site.variables.values(), *site.settings().values()]
    if "sqlite" in engine or "spatialite" in engine:
        file = Path(name)
        is_ours = not file.is_absolute() or file.resolve().is_relative_to(site.top.resolve())
        return is_ours or is_given(name, given) or str(file.parent) in site.settings().values()
    if (host, name) == ("127.0.0.1", STAND_IN):
        return True  # it stops the test only if it is really used
    # A variable such as DB_NAME gives a database, too, although the test cannot look into it.
    url = f"server://{'' if host.startswith('/') else host}:{port}/{quote(name)}"
    return is_given(url, given) or name in site.settings().values()


def require_seen(site: Site, *, is_seen: bool) -> None:
    """Raise `NotTestedError` if Alembic has migrated a database that the test does not see."""
    command = migrating_command(site)
    is_alembic = command and not django_command(command, "shell")
    if is_alembic and not is_seen and UNSEEN not in site.plan.accept:
        raise refusal(site, "Alembic keeps the tables of the old release in a database")


def refusal(site: Site, what: str) -> NotTestedError:
    """Return the error about a database that the test was not given."""
    return NotTestedError(
        f"{what}, which the test was not given",
        f"{_READ_A_VARIABLE} {how_to_accept(*site.plan.accept, UNSEEN)}",
    )


def _text_of(file: Path) -> str:
    """Return a file as text; "" if it cannot be read, or is too large to be a script."""
    with suppress(OSError):
        return bounded.file_bytes(file).decode(errors="replace")
    return ""
