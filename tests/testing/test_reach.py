"""`rolling` passes only what it has tested, with releases of any form."""

from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

import pytest

from peerupgrade.errors import ConfigError
from peerupgrade.testing import Installed, rolling
from peerupgrade.testing.gate_coverage import GateCoverage


def plain(node, shared):
    return node


async def nothing(program, shared, rng):
    pass


async def ask(node, shared, rng):
    with suppress(Exception):
        node.is_active("2.1")


@pytest.mark.parametrize(
    ("new", "operation", "what"),
    [
        (plain, ask, "a gate"),
        (lambda node, _: node.collection("notes").format("2.1"), nothing, "a format of 'notes'"),
        (lambda node, _: node.migration("2.1")(print), nothing, "a migration hook"),
    ],
)
def test_a_version_that_is_never_reached_fails_the_test(new, operation, what):
    with pytest.raises(AssertionError, match=f"{what} names the version 2.1"):
        rolling(old=plain, new=new, seeds=1)(operation)()
    rolling(old=plain, new=new, seeds=1, versions=("2.0", "2.1"))(operation)()


def test_the_same_in_a_process_of_its_own(tmp_path):
    (tmp_path / "late.py").write_text("async def release(node, _): node.before('2.1')(print)")
    release = Installed("late:release", path=str(tmp_path))
    with pytest.raises(AssertionError, match="a before hook names the version"):
        rolling(old=release, new=release, seeds=1)(nothing)()


def test_the_real_versions_open_the_gate_and_count_as_coverage():
    coverage = GateCoverage(Path(__file__).parent, [__file__])
    try:
        rolling(old=plain, new=plain, seeds=2, versions=("2.0", "2.1"))(ask)()
    finally:
        coverage.stop()
    assert (coverage.count, coverage.missing()) == (1, [])


def test_versions_in_the_wrong_order_are_refused():
    with pytest.raises(ConfigError, match="the old and the new one"):
        rolling(old=plain, new=plain, versions=("2.1", "2.0"))


def test_servers_stop_with_their_nodes():
    servers = []

    @contextmanager
    def old(node, shared):
        servers.append(node)
        yield node
        servers.remove(node)

    @asynccontextmanager
    async def new(node, shared):
        with old(node, shared):
            yield node

    @rolling(old=old, new=new, seeds=3)
    async def test(node, shared, rng):
        assert node in servers
        assert [one.is_running for one in servers] == [True] * 3

    test()
    assert servers == []
