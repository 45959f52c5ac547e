"""The test of an upgrade between two real releases: `test-upgrade`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts.validators import Number

from peerupgrade.base.reading.sources import pairs
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import Output, option
from peerupgrade.cli.terminal.interruption import run_until_signal
from peerupgrade.cli.terminal.show import print_item, print_message, print_table, print_value
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ExitCode

if TYPE_CHECKING:
    from peerupgrade.testing.upgradetest.result import UpgradeTestResult

_EXIT_CODES = {"passed": ExitCode.OK, "upgrade_fails": ExitCode.NOT_SETTLED}


@command("test-upgrade", prints="testing.upgradetest.result:UpgradeTestResult")
def upgrade_test(  # noqa: PLR0913
    *,
    old: Annotated[
        str | None, option("Old release: a git revision or a directory.", name="--from")
    ] = None,
    to: Annotated[str | None, option("New release.", "the working tree")] = None,
    run: Annotated[str | None, option("Command that serves HTTP on {port}.")] = None,
    check: Annotated[
        str | None,
        option("Command that sends requests to {url}, and exits with 0 if all is well."),
    ] = None,
    install: Annotated[
        str | None, option("Command that installs a release in its directory.")
    ] = None,
    prepare: Annotated[
        str | None, option("Command that migrates the database for a release.")
    ] = None,
    reset: Annotated[str | None, option("Command that empties the database.")] = None,
    worker: Annotated[
        tuple[str, ...], option("Command that runs a worker. Can be repeated.", json_list=False)
    ] = (),
    ready: Annotated[
        str | None, option("Path that answers once a server is ready.", "its port is open")
    ] = None,
    env: Annotated[
        tuple[str, ...], option("Variable for all commands, as KEY=VALUE. Can be repeated.")
    ] = (),
    timeout_s: Annotated[
        float | None,
        option("Seconds that each command may take.", "600", validator=Number(gt=0, lte=1e6)),
    ] = None,
    output: Output = "table",
) -> int:
    """Find what breaks between two releases, at each stage of a rolling deploy.

    With --prepare, it compares the schemas. With --run and --check, it also runs your check against
    both releases. The application can be in any language, and needs no node. Give it a disposable
    database. It gets a new Redis as {store} and REDIS_URL, and a shared directory as {data}. The
    options can also stand in pyproject.toml. Exit code: 0; 5 if the upgrade fails; 1 if a release
    fails alone, or the upgrade was not tested.

    Examples:
        peerupgrade test-upgrade --from main --prepare 'alembic upgrade head'
        peerupgrade test-upgrade --from v1 --run ./serve --check './try {url}'
    """
    from peerupgrade.testing.upgradetest.plan import read_plan
    from peerupgrade.testing.upgradetest.verdict import run_upgrade_test

    options = {
        "from": old,
        "to": to,
        "run": run,
        "check": check,
        "install": install,
        "prepare": prepare,
        "reset": reset,
        "worker": worker or None,
        "ready": ready,
        "env": pairs(env, "--env"),
        "timeout_s": timeout_s,
    }
    plan = read_plan(Path("pyproject.toml"), options)
    with _progress() as progress:
        result = run_until_signal(run_upgrade_test(plan, progress))
    if output == "json":
        print_value(result)
    else:
        _print_result(result, plan.accept)
    return _EXIT_CODES.get(result.verdict, ExitCode.FAILURE)


@contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    from rich.console import Console
    from rich.text import Text

    console = Console(stderr=True)
    if console.is_terminal:
        with console.status("starting a store") as status:
            yield lambda doing: status.update(Text(plain(doing)))
    else:
        yield print_message


def _print_result(result: UpgradeTestResult, accepted: tuple[str, ...]) -> None:
    rows = (
        (
            f"{one.number} {one.name}",
            one.result,
            one.requests or None,
            f"{one.took_s} s" if one.result in ("passed", "failed") else None,
        )
        for one in result.stages
    )
    print_table(("STAGE", "RESULT", "REQUESTS", "TIME"), rows)
    print()
    failure = result.failure
    reason = [plain(f"{failure.reason[0].upper()}{failure.reason[1:]}.")] if failure else []
    print_item(result.summary, reason)
    if failure is not None:
        if failure.requests:
            print()
            seen = (
                (one.release, one.status or None, f"{one.method} {one.path}")
                for one in failure.requests
            )
            print_table(("RELEASE", "STATUS", "REQUEST"), seen)
        for name, text in failure.output.items():
            _print_unwrapped(f"Output of {name}:\n{text}")
    _print_advice(result, accepted)
    tested = result.tested
    paths = counted(len(tested.paths), "distinct path")
    counts = {
        f"{counted(tested.requests, 'request')} to {paths}.": tested.requests,
        f"The schema of {counted(len(tested.tables), 'table')}.": len(tested.tables),
        f"{counted(tested.answers, 'answer')} before and after the migration.": tested.answers,
    }
    _print_section("Tested", [text for text, count in counts.items() if count])
    _print_section("Not tested", result.not_tested)
    for note in result.notes:
        _print_unwrapped(note)
    if result.logs:
        _print_unwrapped(f"The output of all commands is in {result.logs}")


def _print_advice(result: UpgradeTestResult, accepted: tuple[str, ...]) -> None:
    from peerupgrade.testing.upgradetest.plan import IF_HARMLESS, how_to_accept

    for one in result.findings:
        heading = f"{one.level.capitalize()}: {plain(one.problem)}."
        print()
        print_item(heading, [] if one.level == "accepted" else [plain(one.remedy)])
    if any(one.level == "failure" for one in result.findings):
        names = [one.name for one in result.findings if one.level != "warning"]
        _print_unwrapped(how_to_accept(*accepted, *names).replace(": ", ":\n", 1))
    remedy, _, setting = result.remedy.partition(f" {IF_HARMLESS} ")
    _print_section("What to do", [remedy] if result.failure else [])
    if setting:  # a wrapped line would not be valid TOML
        _print_unwrapped(f"{IF_HARMLESS}\n{setting}")


def _print_section(heading: str, lines: list[str]) -> None:
    if lines:
        print()
        print_item(heading, [plain(line) for line in lines])


def _print_unwrapped(text: str) -> None:
    print()
    print(*(line and plain(line.expandtabs(4)) for line in text.splitlines()), sep="\n    ")
