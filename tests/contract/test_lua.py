"""The Lua scripts pass their linter, and tests take each of their branches."""

import shutil
import subprocess
import sys

import pytest

from peerupgrade.adapters.redis import data, first_format, gossip_key, lock, requirements, store
from peerupgrade.adapters.redis.scripts import Script
from tests.contract.lua_branches import SOURCES, with_notes
from tests.support.servers import SERVERS, server_id

# A script begins with shared parts, and need not use all of their functions and variables.
_UNUSED = ("(W211)", "(W221)", "(W231)", "(W311)")
needs_linter = pytest.mark.skipif(not shutil.which("luacheck"), reason="luacheck is not installed")


def warnings_about(source):
    """Return what the linter says, as pairs of the line of source and the message."""
    command = ["luacheck", "-", "--std", "lua51", "--codes", "--formatter", "plain"]
    command += ["--read-globals", "redis", "cjson", "KEYS", "ARGV", "--max-line-length", "120"]
    said = subprocess.run(command, input=source, capture_output=True, text=True, check=False)
    assert said.returncode in (0, 1, 2), said.stderr
    warnings = [line.split(":", 3) for line in said.stdout.splitlines()]
    return {(source.splitlines()[int(line) - 1], text.strip()) for _, line, _, text in warnings}


def all_scripts():
    for module in (data, first_format, gossip_key, lock, requirements, store):
        for value in vars(module).values():
            values = value.values() if isinstance(value, dict) else [value]
            yield from (one for one in values if isinstance(one, Script))


@needs_linter
def test_the_scripts_pass_the_linter():
    sources = {script.source for script in all_scripts()}
    assert [name for name, part in SOURCES.items() if all(part not in one for one in sources)] == []
    warnings = {source: warnings_about(source) for source in sources}

    def is_used_elsewhere(line, text):
        others = (source for source in sources if line in source.splitlines())
        return text.startswith(_UNUSED) and any((line, text) not in warnings[s] for s in others)

    assert (
        sorted(one for one in set().union(*warnings.values()) if not is_used_elsewhere(*one)) == []
    )


@needs_linter
def test_the_linter_finds_a_misspelt_name():
    assert "(W113)" in str(warnings_about("return recordd.epoch\n"))


def test_conditions_are_found_but_not_in_comments_and_strings():
    source, branches = with_notes("a.lua", "-- if\nif a == 'if' then\nelseif b then end")
    assert "if branch('a.lua:2', a == 'if' ) then" in source
    assert sorted(branches) == [f"a.lua:{n} {way}" for n in (2, 3) for way in ("false", "true")]


@pytest.mark.trial
def test_every_branch_is_taken():
    """Only tests that send fixed requests count, so that no branch depends on luck.

    Drawn requests are left out, and so are whole nodes, which reach some branches only in a race.
    """
    by_chance = "any_sequence or any_record or test_replay or test_lua"
    chosen = f"{server_id(SERVERS[0])} and not ({by_chance})"
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.contract.lua_branches"]
    command += ["-p", "no:cacheprovider", "-m", "not trial", "-k", chosen, "tests/contract"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-5000:]
    assert "\n0 branches of the scripts were never taken" in done.stdout
