"""The command line accepts every command that a remedy prints, and reads what was meant."""

import ast
import shlex
from contextlib import suppress
from dataclasses import fields, replace
from inspect import Parameter
from pathlib import Path

import pytest
from cyclopts.exceptions import MissingArgumentError, UnusedCliTokensError

import peerupgrade
from peerupgrade import cli
from peerupgrade.cli.terminal.remedies import _commands
from peerupgrade.core.calendar.windows import ALWAYS
from peerupgrade.core.model import advised
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy, parse_options
from peerupgrade.core.model.ways import change, run
from tests.core.builders import V

# Each remedy, with the arguments that the function of its command must get.
EXAMPLES = [
    (run(advised.Retry(), "a"), {}),
    (run(advised.Retry(unprepared=True), "a", "b"), {"unprepared": True}),
    (run(advised.Skip(), "a"), {}),
    (run(advised.Skip(now=True), "a", "b"), {"now": True}),
    (run(advised.Resume()), {}),
    (run(advised.Pause("some errors")), {"reason": "some errors"}),
    (run(advised.Abort()), {}),
    (run(advised.Abort(now=True)), {"now": True}),
    (change(soak_ms=0), {}),
    (run(advised.RollOut()), {"version": "VERSION"}),
    (run(advised.RollOut(V("2.0"))), {"version": "2.0"}),
    (run(advised.RollBack()), {}),
    (run(advised.RollBack(V("1.0"), now=True)), {"version": "1.0"}),
    (run(advised.Downgrade(V("1.0"), convert_back=True)), {"convert_back": True}),
    (run(advised.Restart()), {}),
    (run(advised.Hold("it's late")), {"reason": "it's late"}),
    (run(advised.Release()), {}),
    (run(advised.Release("Ann Lee")), {"owner": "Ann Lee"}),
    (run(advised.EndBake()), {}),
    (run(advised.Unfreeze("2026-12-20..2026-12-24")), {"period": "2026-12-20..2026-12-24"}),
    (run(advised.Exclude(reason="retired"), "a"), {"reason": "retired"}),
    (run(advised.Exclude(confirm_stopped=True, reason="gone"), "a"), {"confirm_stopped": True}),
    (run(advised.ReturnSlot("unused"), "a"), {"unused": True}),
    (run(advised.ReturnSlot("gone"), "a"), {"gone": True}),
    (run(advised.Resign()), {}),
    (run(advised.InspectData("notes", "-1")), {"collection": "notes", "key": "-1"}),
    (run(advised.DeleteData("notes")), {"collection": "notes"}),
    (run(advised.DeleteData("notes", skipped=True)), {"skipped": True}),
    (run(advised.RetryData("notes", "a b")), {"key": "a b"}),
    (run(advised.RetryData("notes", skipped=True)), {"skipped": True}),
    (run(advised.RetryData("notes", lossy=("-x", "y"))), {"collection": "notes"}),
    (run(advised.ResumeData()), {}),
    (run(advised.SkipMigration(V("2.0"), "-fill")), {"version": "2.0", "name": "-fill"}),
    (run(advised.RunMigration(V("2.0"), "fill in")), {"version": "2.0", "name": "fill in"}),
]


@pytest.fixture(scope="module")
def parse():
    app = cli._app()

    def arguments(text):
        program, *words = shlex.split(text)
        assert program == "peerupgrade"
        return app.parse_args(words, exit_on_error=False, print_error=False)[1].arguments

    return arguments


def test_every_kind_of_command_has_an_example():
    assert {type(way.command) for way, _ in EXAMPLES} == set(advised.Command.__subclasses__())


@pytest.mark.parametrize(("way", "meant"), EXAMPLES, ids=[str(way) for way, _ in EXAMPLES])
def test_the_command_line_reads_a_remedy_as_it_was_meant(parse, way, meant):
    assert parse(str(way)).items() >= meant.items()


@pytest.mark.parametrize(
    "changes",
    [
        *({one.name: one.default} for one in fields(Strategy) if one.name.endswith("_ms")),
        {"soak_ms": 2_592_000_000, "bake_ms": 1500, "budget": 3, "canary": 0},
        {"not_before": "", "windows": (ALWAYS, "sat 08:00-12:00 Europe/Berlin")},
        {"one_zone": True, "on_unhealthy": OnUnhealthy.ALL},
        {"one_zone": False, "stages": ""},
    ],
    ids=str,
)
def test_a_change_of_the_rollout_sets_the_options_of_its_value(parse, changes):
    (options,) = parse(str(change(**changes))).values()
    read = parse_options(options.given())
    assert read.keys() >= changes.keys()
    assert replace(Strategy(), **read) == replace(Strategy(), **changes)


def sentences(node):
    """Yield the texts in a module, except for docstrings and the guide's general remedies."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(part.value if isinstance(part, ast.Constant) else "1" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            if child not in getattr(node, "decorator_list", ()):
                yield from sentences(child)


def test_no_command_in_a_sentence_has_an_unknown_option_or_lacks_a_required_one(parse):
    texts = (
        text
        for path in Path(peerupgrade.__file__).parent.rglob("*.py")
        for text in sentences(ast.parse(path.read_text()))
    )
    found = {one[0] for text in texts for one in _commands().finditer(text)}
    assert "peerupgrade why" in found
    for command in sorted(found):
        # The other arguments are not judged, because a sentence may leave them to its reader.
        with suppress(UnusedCliTokensError):
            assert lacking_option(parse, command) == "", command


def lacking_option(parse, command):
    try:
        parse(f"peerupgrade {command.removeprefix('peerupgrade ')}")
    except MissingArgumentError as error:
        is_option = error.argument.field_info.kind is Parameter.KEYWORD_ONLY
        return error.argument.name if is_option else ""
    return ""


def test_a_lacking_option_is_noticed(parse):
    assert lacking_option(parse, "peerupgrade hold") == "--reason"
