"""A pytest plugin that finds the branches of the Lua scripts which no test has taken.

Each condition of an `if` or `elseif` is wrapped in a call that notes whether it was true, and the
script returns these notes together with its reply. To see the list while you write a test:

    scripts/test -p tests.contract.lua_branches tests/contract
"""

import copy
import functools
import hashlib
import re
from importlib import resources

import pytest

from peerupgrade.adapters.redis.connection import Commands
from peerupgrade.adapters.redis.errors import ReplyError

FOLDER = resources.files("peerupgrade.adapters.redis") / "lua"
SOURCES = {path.name: path.read_text("utf-8") for path in FOLDER.iterdir()}
# Comments and strings come first, so that the words in them are skipped.
_TOKEN = re.compile(r"""--[^\n]*|'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\b(if|elseif|then)\b""")
# Both add no line in front of the script, so that errors still name the right one.
_BEFORE = (
    "local seen, taken = {}, {} local function branch(place, condition)"
    " place = place .. (condition and ' true' or ' false')"
    " if not seen[place] then seen[place], taken[#taken + 1] = true, place end return condition end"
    " local result = (function() "
)
_AFTER = """
end)()
local failure = type(result) == 'table' and result.err
return {table.concat(taken, ','), failure or '', not failure and result}
"""
taken = set()


def with_notes(name, source):
    """Return the source with every condition wrapped, and the branches that it has."""
    branches = set()

    def wrap(token):
        if token[1] is None:
            return token[0]
        if token[1] == "then":
            return ") then"
        place = f"{name}:{source.count(chr(10), 0, token.start()) + 1}"
        branches.update((f"{place} true", f"{place} false"))
        return f"{token[1]} branch('{place}',"

    return _TOKEN.sub(wrap, source), branches


@functools.cache
def _noting(script):
    script = copy.copy(script)
    for name, source in SOURCES.items():
        script.source = script.source.replace(source, with_notes(name, source)[0])
    script.source = _BEFORE + script.source + _AFTER
    script.sha = hashlib.sha1(script.source.encode()).hexdigest()
    return script


def _text(value):
    return value.decode() if isinstance(value, bytes) else value


def pytest_configure():
    run = Commands.run

    async def run_and_note(line, script, *rest):
        branches, failure, reply = await run(line, _noting(script), *rest)
        taken.update(_text(branches).split(","))
        if failure:
            raise ReplyError(_text(failure))
        return reply

    Commands.run = run_and_note


def never_taken():
    """List the branches that no test has taken, each with its line of source."""
    every = {one for name, source in SOURCES.items() for one in with_notes(name, source)[1]}
    places = [re.split("[: ]", branch) for branch in every - taken]
    return [
        f"{name}:{line} is never {outcome}: {SOURCES[name].splitlines()[int(line) - 1].strip()}"
        for name, line, outcome in sorted(places, key=lambda place: (place[0], int(place[1])))
    ]


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session):
    missed = never_taken()
    print("", *missed, f"{len(missed)} branches of the scripts were never taken", sep="\n")
    if missed:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
