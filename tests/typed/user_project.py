"""A user's program; strict type checkers accept it. `assert_type` checks what they infer."""

from collections.abc import AsyncGenerator
from typing import Any, TypedDict, assert_type

import peerupgrade
from peerupgrade import (
    Client,
    Collection,
    Node,
    Probing,
    Record,
    Settings,
    StepContext,
    TurnContext,
    WriteBatch,
)
from peerupgrade.testing import Cluster, rolling

settings = Settings(name="a", installed="2.0", labels={"disk": "ssd"}, join=("10.0.0.1:7400",))
node = Node(settings)
notes: Collection = node.collection("notes")
notes.format("1.0")
notes.format("2.0", upgrade=lambda text: {"text": text}, downgrade=lambda note: note["text"])


@node.on_acting
async def switched(version: str, previous: str | None) -> None:
    print(version, previous)


@node.on_acting
def switched_too(version: str, previous: str | None) -> None:
    print(version, previous)


@node.before("2.0")
async def add_column(step: StepContext) -> None:
    assert_type(step.epoch, int)
    await step.save(1, done=1, total=2)


@node.while_master(name="sweep")
async def tidy(epoch: int) -> int:
    return epoch


async def call_the_job() -> None:
    assert_type(await tidy(1), int)
    assert_type(await node.while_master(tidy)(1), int)


@node.migration("2.0", name="fill")
def fill(step: StepContext) -> None:
    print(step.version)


@node.on_turn("drain")
def drain(turn: TurnContext) -> str:
    return f"drained for {turn.version}"


@node.on_health
async def is_healthy() -> bool:
    return True


def check() -> None:
    """Raise if something is wrong."""


node.on_health(check, Probing(interval_s=5))


async def main() -> AsyncGenerator[Record]:
    async with node as running:
        assert_type(running, Node)
        assert_type(node.operating, str | None)
        async with node.guard() as version:
            assert_type(version, str)
        await node.wait_settled("2.0", timeout_s=5)
        assert_type(await notes.put("monday", "milk", expect=0), int)
        assert_type(await notes.get("monday"), Record | None)
        assert_type(await notes.get_many(["monday"]), dict[str, Record])
        batch = notes.batch()
        batch.put("tuesday", {"text": "bread"}, ttl_s=60)
        assert_type(await batch.commit(), tuple[int, ...])
        await switched("2.0", None)  # decorated functions keep their types
        assert_type(drain(TurnContext("drain", "2.0", "1.0", 1)), str)
        assert_type(await is_healthy(), bool)
        async for record in notes.scan():
            yield record
    try:
        await node.start()
    except peerupgrade.RefusedError as error:
        print(error.rule, error.hint)


async def test_cluster(cluster: Cluster) -> None:
    assert_type(await cluster.start("n1", "1.0"), Node)
    await cluster.advance(hours=1)


def release(node: Node, shared: dict[str, Any]) -> Collection:
    return node.collection("notes")


@rolling(old=release, new=release, seeds=1)
async def test_rolling(program: Collection, shared: dict[str, Any], rng: Any) -> None:
    await program.get("monday")


class Note(TypedDict):
    text: str


async def with_typed_values() -> None:
    typed: Collection[Note] = node.collection("notes")
    assert_type(await typed.get("monday"), Record[Note] | None)
    assert_type(await typed.get_many(["monday"]), dict[str, Record[Note]])
    assert_type(typed.batch(), WriteBatch[Note])
    async for record in typed.scan():
        assert_type(record.value, Note)
    await typed.put("monday", {"text": "milk"})
    await typed.put("monday", "milk")  # type: ignore[arg-type]
    typed.batch().put("monday", "milk")  # type: ignore[arg-type]
    await with_any_value(typed)


async def with_any_value(untyped: Collection) -> None:
    await untyped.put("monday", "milk")


async def mistakes() -> None:
    """Both checkers report an `ignore` that ignores nothing."""
    node.is_active(2.0)  # type: ignore[arg-type]
    node.on_acting(check)  # type: ignore[type-var]
    node.before("2.0")(drain)  # type: ignore[type-var]
    await notes.put(1, "milk")  # type: ignore[arg-type]
    Settings(name="a", installed=None)  # type: ignore[arg-type]


async def ask(client: Client) -> None:
    async for record in main():
        print(record.key, client)
