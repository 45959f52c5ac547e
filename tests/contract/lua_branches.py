"""A pytest plugin that finds the branches of the Lua scripts which no test has taken.

Each condition of an `if` or `elseif` is wrapped in a call that notes whether it was true, and the
script returns these notes together with its reply. To see the list while you write a test:

    scripts/test -p tests.contract.lua_branches tests/contract
"""

import re
from importlib import resources

import pytest

from peerupgrade.adapters.redis.connection import Commands
from peerupgrade.adapters.redis.errors import ReplyError
from tests.support.shims import change_scripts, read_posted_replies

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


def _noting(script):
    for name, source in SOURCES.items():
        if source in script:
            script = script.replace(source, with_notes(name, source)[0])
    return _BEFORE + script + _AFTER


def _text(value):
    return value.decode() if isinstance(value, bytes) else value


def pytest_configure():
    run = Commands.run

    async def run_and_note(connection, *arguments):
        branches, failure, reply = await run(connection, *arguments)
        taken.update(_text(branches).split(","))
        if failure:
            raise ReplyError(_text(failure))
        return reply

    def note(reply):
        if not reply.cancelled() and reply.exception() is None:
            taken.update(_text(reply.result()[0]).split(","))

    patch = pytest.MonkeyPatch()
    patch.setattr(Commands, "run", run_and_note)
    read_posted_replies(patch, note)
    change_scripts(patch, _noting)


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
