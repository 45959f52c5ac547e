"""The pytest plug-in: a fixture `cluster`, asynchronous tests with it, and `--gate-coverage`.

pytest loads this module in every project where peerupgrade is installed, so it imports the rest
only when a test asks for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from peerupgrade.testing.local_cluster import Cluster

_RUNNER = pytest.StashKey[asyncio.Runner]()
_COVERAGE = pytest.StashKey[Any]()  # a `GateCoverage`


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """An empty cluster in virtual time; its nodes end with the test."""
    from peerupgrade.testing.local_cluster import Cluster
    from peerupgrade.testing.virtual_time import VirtualTimeLoop

    made = Cluster()
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        request.node.stash[_RUNNER] = runner
        yield made
        runner.run(made.stop_all())


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run `async def` tests that use the fixture; other plug-ins run all others."""
    runner = pyfuncitem.stash.get(_RUNNER, None)
    if runner is None or not iscoroutinefunction(pyfuncitem.obj):
        return None
    names = pyfuncitem._fixtureinfo.argnames  # noqa: SLF001 - as pytest itself calls a test
    runner.run(pyfuncitem.obj(**{name: pyfuncitem.funcargs[name] for name in names}))
    return True


# --- gates that were never asked in both states ---------------------------------------------------


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option."""
    parser.getgroup("peerupgrade").addoption(
        "--gate-coverage",
        action="append",
        default=[],
        metavar="PATH",
        help="fail if a gate in this file or directory was not both true and false in the tests",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Begin to count."""
    paths = config.getoption("--gate-coverage")
    if paths:
        from peerupgrade.testing.gate_coverage import GateCoverage

        config.stash[_COVERAGE] = GateCoverage(config.invocation_params.dir, paths)


def pytest_unconfigure(config: pytest.Config) -> None:
    """Stop counting."""
    if _COVERAGE in config.stash:
        config.stash[_COVERAGE].stop()


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """Fail if a gate is left."""
    coverage = session.config.stash.get(_COVERAGE, None)
    if coverage is not None and exitstatus == pytest.ExitCode.OK and coverage.missing():
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Name what is left."""
    coverage = config.stash.get(_COVERAGE, None)
    if coverage is None:
        return
    missing = coverage.missing()
    terminalreporter.section("gate coverage")
    terminalreporter.write_line(f"{coverage.count - len(missing)} of {coverage.count} gates")
    for line in missing:
        terminalreporter.write_line(line)
