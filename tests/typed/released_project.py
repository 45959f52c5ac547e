"""A program that passes strict type checkers with release 0.6.0, so it must go on passing.

It uses whatever a more precise annotation could refuse. Two things are left out, because pyright
reports them for every generic class: `Generic[T]` before `Collection` in a list of bases, and, in
its strict mode, the unknown values after `isinstance` has narrowed an `object` or `Any`.
"""

import asyncio
import dataclasses
import functools
import os
from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar, assert_type

from peerupgrade import Collection, Node, Record, Settings, TurnContext, WriteBatch

T = TypeVar("T")


@dataclasses.dataclass(frozen=True, kw_only=True)
class WithMoreFields(Settings):
    colour: str = ""


class WithTextOnly(Settings):
    @classmethod
    def from_env(cls, **defaults: str) -> Self:
        return super().from_env(**defaults)


class WithNarrowerArguments(Settings):
    @classmethod
    def from_env(cls, name: str = "a", *, changes: list[str] | None = None, **rest: Any) -> Self:
        return super().from_env(name=name, changes=changes, **rest)


async def settings(texts: dict[str, str], things: dict[str, object]) -> Callable[[], Settings]:
    assert_type(Settings.from_env(**texts), Settings)
    assert_type(Settings.from_env(name="a", **things), Settings)
    assert_type(Settings.from_env(installed=os.environ.get("V"), join=["a:1"]), Settings)
    assert_type(WithMoreFields.from_env(colour="red"), WithMoreFields)
    await asyncio.to_thread(Settings.from_env, on_stop=texts["on_stop"])
    functools.partial(Settings.from_env, **texts)()
    return Settings.from_env


class Cached(Collection):
    async def get(self, key: str) -> Record | None:
        return await super().get(key)

    def batch(self) -> WriteBatch:
        return WriteBatch(self)


class WithOwnParameter(Collection, Generic[T]):
    default: T


async def values(
    node: Node, thing: Collection | Record | OSError, own: WithOwnParameter[int]
) -> list[Record]:
    notes = node.collection("notes")
    assert_type(notes, Collection)
    assert_type(own.default, int)
    await notes.put("a", 1)
    await notes.put("a", "one", format="1.0")
    async for stored in notes.scan():
        assert_type(stored.value, Any)
    record = Record("a", 1, "1.0", 1)
    assert_type(record.value, Any)
    record = Record("a", "one", "1.0", 1)
    if isinstance(thing, Collection):
        print(thing, await thing.get("a"))
    if isinstance(thing, Record):
        print(thing.value)
    match thing:
        case Record(key, value):
            print(key, value)
        case _:
            pass
    return [record, dataclasses.replace(record, value=None)]


class WithOwnSteps(Node):
    def on_turn(self, step: str, *, is_done: Any = None) -> Any:
        return super().on_turn(step, is_done=is_done)


def steps(node: Node, names: list[str]) -> None:
    def run(turn: TurnContext) -> None:
        assert_type(turn.step, str)

    for name in names:
        node.on_turn(name)(run)
