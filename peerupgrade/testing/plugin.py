"""The pytest plug-in, with the fixture `cluster`, support for async tests, and `--gate-coverage`.

pytest loads this module in every project where peerupgrade is installed, so it imports the rest
only when a test asks for it. It uses nothing that pytest 6 lacks, such as the stash.
"""

from __future__ import annotations

from collections.abc import Iterator
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from asyncio import Runner

    from peerupgrade.testing.gate_coverage import GateCoverage
    from peerupgrade.testing.local_cluster import Cluster

_RUNNERS: dict[pytest.Item, Runner] = {}  # of the tests that have the fixture now


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Provide an empty test cluster in virtual time, and stop its nodes when the test ends."""
    from asyncio import Runner

    from peerupgrade.testing.local_cluster import Cluster
    from peerupgrade.testing.virtual_time import VirtualTimeLoop

    made = Cluster()
    with Runner(loop_factory=VirtualTimeLoop) as runner:
        _RUNNERS[request.node] = runner
        yield made
        del _RUNNERS[request.node]
        runner.run(made.stop_all())


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an `async def` test with the fixture `cluster` in virtual time; leave others alone."""
    runner = _RUNNERS.get(pyfuncitem)
    if runner is None or not iscoroutinefunction(pyfuncitem.obj):
        return None
    names = pyfuncitem._fixtureinfo.argnames  # noqa: SLF001 - as pytest itself calls a test
    from peerupgrade.testing.standstill import StandstillError

    try:
        runner.run(pyfuncitem.obj(**{name: pyfuncitem.funcargs[name] for name in names}))
    except StandstillError as error:  # its traceback is that of the event loop, not of the test
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    return True


# --- gates that were never asked in both states ---------------------------------------------------


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option `--gate-coverage` to pytest."""
    parser.getgroup("peerupgrade").addoption(
        "--gate-coverage",
        action="append",
        default=[],
        metavar="PATH",
        help="fail if a gate in this file or directory was not both true and false in the tests",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Start recording the answers of gates, if `--gate-coverage` is given."""
    paths = config.getoption("--gate-coverage")
    if paths:
        from peerupgrade.testing.gate_coverage import GateCoverage

        coverage = GateCoverage(config.invocation_params.dir, paths)
        config.add_cleanup(coverage.stop)
        config.pluginmanager.register(_CoverageReport(coverage))


class _CoverageReport:
    """The pytest hooks that report the result of `--gate-coverage`."""

    def __init__(self, coverage: GateCoverage) -> None:
        self._coverage = coverage

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        """Fail the test run if a gate was not seen both open and closed."""
        if exitstatus == pytest.ExitCode.OK and self._coverage.missing():
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """List the gates that were not seen both open and closed."""
        missing, count = self._coverage.missing(), self._coverage.count
        terminalreporter.section("gate coverage")
        terminalreporter.write_line(f"{count - len(missing)} of {count} gates")
        if not count:
            warning = "warning: no gate was found; give --gate-coverage your program's directory"
            terminalreporter.write_line(warning, yellow=True)
        for line in missing:
            terminalreporter.write_line(line)
