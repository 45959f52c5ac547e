"""No text of a program ends its node, and operators still get to read it."""

import asyncio
from random import Random

import msgspec
import pytest

from peerupgrade import ConfigError, Probing, Settings
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.checks import Check
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import PauseRollout, StartRollout

MARK = "Odd"
PIECES = ["\udcfc", "\ud83d", "\0", "\x1b[2J", "\x9b", "\r\n", "%s", "{", "ü", "\U0001f600", " "]
TEXTS = {
    "file name": b"M\xfcller.csv".decode(errors="surrogateescape"),
    "megabytes": "a-user:key@ " * 200_000,
    "many lines": "key\n" * 100_000,
    **{f"drawn {seed}": "".join(Random(seed).choices(PIECES, k=30)) for seed in range(2)},
}


class OddError(RuntimeError):
    def __str__(self):
        raise AttributeError("its constructor has not set this")

    __repr__ = __str__


class OddExit(BaseException):
    __str__ = __repr__ = OddError.__str__


ERRORS = {name: lambda text=text: ValueError(f"{MARK} {text}") for name, text in TEXTS.items()}
ERRORS |= {"no str": OddError, "no str and no Exception": OddExit}


def job(node, function):
    @node.while_master
    async def work(_epoch):
        function()


def converter(node, function):
    node.collection("notes").format("2.0", upgrade=function, downgrade=str)


def switch(node, function):
    node.on_acting(lambda version, *_: version == "2.0" and function())


def step(node, function):
    node.on_turn("drain")(function)


def check(node, function):
    node.on_check(Check(name="errors", at_most=1))(function)


ENTRANCES = {
    "before": lambda node, function: node.before("2.0", name="fill")(function),
    "migration": lambda node, function: node.migration("2.0", name="fill")(function),
    "health": lambda node, function: node.on_health(function, Probing(interval_s=3)),
    "notification": lambda node, function: node.on_notification(function),
    **{entrance.__name__: entrance for entrance in (job, converter, switch, step, check)},
}


async def started(cluster):
    def release(node):
        node.collection("notes").format("1.0")
        node.on_turn("install")(lambda _turn: node.installed_changed("2.0"))

    node = await cluster.start("a", "1.0", release)
    await node.collection("notes").put("a", "milk")
    return node


async def upgrade(cluster, node):
    command = StartRollout(node.scheme.parse("2.0"), "ann", "", Strategy(soak_ms=1000))
    await node.operations.run_command(command)
    await cluster.advance(seconds=20)


async def assert_unharmed(node, caplog):
    assert "internal error" not in caplog.text
    assert "Exception in callback" not in caplog.text
    report = await node.operations.report()
    state = report.snapshot
    shown = [state.record, dict(state.members), dict(state.steps), state.collections]
    stored = msgspec.json.encode([*shown, [one.evidence for one in report.blockers]]).decode()
    assert len(stored) < 50_000
    assert "\\u0000" not in stored
    logged = [f"{record.getMessage()} {record.exc_text}" for record in caplog.records]
    assert all(len(entry.encode()) < 200_000 and "\x1b" not in entry for entry in logged)
    assert MARK in stored + "".join(logged)


@pytest.mark.parametrize("error", ERRORS)
@pytest.mark.parametrize("entrance", ENTRANCES)
async def test_an_error(cluster, entrance, error, caplog):
    def fail(*_args):
        raised = ERRORS[error]()
        raise raised

    node = await started(cluster)
    ENTRANCES[entrance](node, fail)
    await upgrade(cluster, node)
    await assert_unharmed(node, caplog)


@pytest.mark.parametrize("text", TEXTS)
async def test_the_output_of_a_step(cluster, text, caplog):
    caplog.set_level("INFO")
    node = await started(cluster)
    step(node, lambda _turn: f"{MARK} {TEXTS[text]}")
    await upgrade(cluster, node)
    await assert_unharmed(node, caplog)
    assert node.operating == "2.0"


@pytest.mark.parametrize("text", TEXTS)
async def test_the_name_of_an_operation_that_holds_back_the_upgrade(cluster, text, caplog):
    node = await started(cluster)
    async with node.guard(f"{MARK} {TEXTS[text]}"):
        node.installed_changed("2.0")
        await asyncio.sleep(10)
        await assert_unharmed(node, caplog)


@pytest.mark.parametrize("text", TEXTS)
async def test_what_a_step_waits_for(cluster, text, caplog):
    async def wait(turn):
        turn.report_wait(f"{MARK} {TEXTS[text]}")
        await asyncio.sleep(60)

    node = await started(cluster)
    step(node, wait)
    await upgrade(cluster, node)
    await assert_unharmed(node, caplog)


@pytest.mark.parametrize("text", TEXTS)
async def test_the_reasons_of_an_operator(cluster, text, caplog):
    node, reason = await started(cluster), f"{MARK} {TEXTS[text]}"
    await node.operations.submit(SetHold("ann", reason))
    await node.operations.run_command(StartRollout(node.scheme.parse("2.0"), "ann", reason))
    await node.operations.run_command(PauseRollout("ann", reason))
    await cluster.advance(seconds=20)
    assert node.operating == "1.0"
    assert "internal error" not in caplog.text


@pytest.mark.parametrize("text", [*TEXTS.values(), "\0\x1b[2J\x9b\r\n"], ids=[*TEXTS, "controls"])
async def test_a_label_is_refused_at_once_or_does_no_harm(cluster, text, caplog):
    shown = {"labels": {text: text}, "zone": text, "build": text}
    try:
        Settings(name="a", installed="1.0", **shown)
    except ConfigError:
        return
    node = await cluster.start("a", "1.0", **shown)
    await cluster.advance(seconds=20)
    assert (await node.operations.report()).snapshot.members.keys() == {"a"}
    assert node.operating == "1.0"
    assert "internal error" not in caplog.text
