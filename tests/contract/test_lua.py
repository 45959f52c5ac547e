"""The Lua scripts pass their linter, and tests take each branch and notice each missing rule."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from peerupgrade.adapters.redis import data, first_format, gossip_key, lock, requirements, store
from peerupgrade.adapters.redis.scripts import Script
from tests.contract.lua_branches import SOURCES, with_notes
from tests.contract.lua_mutants import MUTANTS, NOTICED_BY
from tests.simulated.tags import tags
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


def test_each_mutant_applies_and_names_a_test():
    assert sorted(mutant.name for mutant in MUTANTS) == sorted(NOTICED_BY)
    for mutant in MUTANTS:
        assert mutant.apply(SOURCES[mutant.file]) != SOURCES[mutant.file]
        file, test = NOTICED_BY[mutant.name].split("::")
        assert f"def {test}(" in Path(__file__).with_name(file).read_text(), mutant.name


def test_each_mutant_of_the_python_rules_has_a_twin():
    in_python = {rule for rule, (path, _) in tags().items() if path.parent.name == "memory_store"}
    assert in_python
    assert in_python - {rule for mutant in MUTANTS for rule in mutant.rules.split(", ")} == set()


def rules_in(text):
    return set(re.findall(r"\bR\d+", text))


def test_each_rule_that_a_script_names_has_a_mutant():
    """A comment beside code needs a mutant of that line, or of the condition that leads there."""
    missing = []
    for file, source in SOURCES.items():
        broken = [(source.count("\n", 0, m.span[0]) + 1, m) for m in MUTANTS if m.file == file]
        first = 1
        for number, line in enumerate(source.splitlines(), 1):
            if line.lstrip().startswith(("if ", "elseif ", "local function ")):
                first = number
            is_code = not line.lstrip().startswith("--")
            nearby = [m.rules for at, m in broken if not is_code or first <= at <= number]
            missing += [f"{file}:{number} {r}" for r in rules_in(line) - rules_in(" ".join(nearby))]
    assert missing == []


@pytest.mark.trial
def test_every_mutant_is_noticed():
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.contract.lua_mutation"]
    command += ["-p", "no:cacheprovider", "--tb=no", "tests/contract"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-5000:]
    assert f"{len(MUTANTS)} mutants, 0 survive" in done.stdout
