"""Whatever a program registers takes effect, before or after the start of its node."""

import asyncio

import pytest

from peerupgrade import Check, Node, Probing, Settings
from peerupgrade.core.rollout.commands import StartRollout
from peerupgrade.runtime.node import internals_of


def formats(node, note):
    node.collection("notes").format("1.0")
    node.collection("notes").format("2.0", upgrade=note)


REGISTER = {
    "before": lambda node, note: node.before("2.0")(note),
    "migration": lambda node, note: node.migration("2.0")(note),
    "collection": formats,
    "on_acting": lambda node, note: node.on_acting(lambda _, previous: previous or note()),
    "on_health": lambda node, note: node.on_health(note),
    "on_notification": lambda node, note: node.on_notification(note),
}


def errors(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "ERROR"]


async def old_release(cluster):
    node = await cluster.start("a", "1.0", lambda node: node.collection("notes").format("1.0"))
    await node.collection("notes").put("monday", "milk")


def test_every_method_that_registers_is_tested_here():
    below = {"on_turn", "on_check", "on_refused_password"}
    assert {name for name in vars(Node) if name.startswith("on_")} <= {*REGISTER, *below}


@pytest.mark.parametrize("when", ["in startup", "in a thread", "in an outage", "after a restart"])
@pytest.mark.parametrize("method", REGISTER)
async def test_a_registration_after_the_start_takes_effect(cluster, caplog, method, when):
    calls = []

    def note(*_args):
        calls.append(method)

    await old_release(cluster)
    node = await cluster.install("a", "2.0", Node.expect_startup)
    cluster.store.down = when == "in an outage"
    if when == "after a restart":
        cluster.store.restart()
    if method != "collection":
        formats(node, str)
    if when == "in a thread":
        await asyncio.to_thread(REGISTER[method], node, note)
    else:
        REGISTER[method](node, note)
    node.startup_done()
    await cluster.advance(seconds=2)
    cluster.store.down = False
    await node.wait_migrated("2.0", timeout_s=600)
    await cluster.advance(seconds=30)
    assert calls == [method] or (calls and method in ("on_health", "on_notification"))
    assert not errors(caplog)


@pytest.mark.parametrize("has_another", [False, True])
async def test_a_failing_check_of_the_startup_keeps_the_gate_closed(cluster, has_another):
    await cluster.start("a", "1.0")
    node = await cluster.install("a", "2.0", Node.expect_startup)
    if has_another:
        node.on_health(lambda: True, Probing())
    await cluster.advance(seconds=1)
    node.on_health(lambda: False)
    node.startup_done()
    await cluster.advance(minutes=2)
    assert not node.is_active("2.0")


@pytest.mark.parametrize("phase", ["before", "migration"])
async def test_only_a_hook_that_has_missed_its_upgrade_is_an_error(cluster, caplog, phase):
    async def fill(_context):
        raise AssertionError

    await cluster.start("a", "1.0")
    node = await cluster.install("a", "2.0")
    await node.wait_migrated("2.0")
    getattr(node, phase)("1.0")(fill)  # the cluster has begun there
    getattr(node, phase)("2.0")(fill)
    await cluster.stop("a")
    (error,) = errors(caplog)
    assert "'fill' for 2.0 was registered too late" in error


async def test_a_format_that_has_missed_its_conversion_is_an_error(cluster, caplog):
    await old_release(cluster)
    node = await cluster.install("a", "2.0")
    await node.wait_migrated("2.0")
    node.collection("notes").format("2.0", upgrade=str)
    await cluster.advance(seconds=5)
    (error,) = errors(caplog)
    assert "format 2.0 of 'notes' was registered too late" in error


async def test_a_conversion_that_is_due_waits_for_all_formats(cluster):
    await old_release(cluster)
    node = await cluster.install("a", "2.0", lambda _: None)
    await cluster.advance(seconds=5)
    await asyncio.to_thread(formats, node, str)
    await node.wait_migrated("2.0", timeout_s=600)
    assert (await node.collection("notes").get("monday")).format == "2.0"


async def test_a_hook_that_is_registered_while_another_one_runs_is_run(cluster):
    node, calls = await cluster.start("a", "1.0"), []

    @node.migration("2.0")
    async def first(_context):
        node.migration("2.0", name="second")(calls.append)

    node.installed_changed("2.0")
    await node.wait_migrated("2.0", timeout_s=600)
    assert len(calls) == 1


async def test_late_steps_and_checks_take_part_in_a_rollout(cluster):
    node, calls = await cluster.start("a", "1.0"), []
    node.on_turn("prepare")(lambda _: calls.append("prepare"))
    node.on_turn("install")(lambda turn: node.installed_changed(turn.version))
    node.on_check(Check(name="errors", at_most=1))(lambda _: calls.append("check") or 0)
    await cluster.advance(seconds=1)
    await node.operations.run_command(StartRollout(node.scheme.parse("2.0"), "test"))
    await node.wait_settled("2.0", timeout_s=3600)
    assert set(calls) == {"prepare", "check"}


@pytest.mark.asyncio
async def test_a_late_source_of_passwords_is_asked(tmp_path):
    store = f"unix://:%s@{tmp_path}/absent"
    async with Node(Settings(ephemeral=True, changes=[], store=store % "outdated-1")) as node:
        node.on_refused_password(lambda: store % "renewed-2")
        assert internals_of(node).connected.operations().links[0].access.renew()


async def test_the_log_calls_a_program_healthy_only_once_it_has_a_check(cluster, caplog):
    caplog.set_level("INFO")
    node = await cluster.start("a", "1.0", Node.expect_startup)
    node.startup_done()
    await cluster.advance(seconds=10)
    assert "healthy" not in caplog.text
    node.on_health(lambda: True)
    await cluster.advance(seconds=10)
    assert "is healthy now" in caplog.text
