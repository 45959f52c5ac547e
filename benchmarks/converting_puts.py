"""A program whose writes are converted to an older format, for the benchmark `collections`.

It runs with whichever peerupgrade is on its path. For each line of its input, which names a
collection and a number of writes, it prints their processor time in microseconds per write.
"""

from __future__ import annotations

import asyncio
import dataclasses
import sys
import time
from typing import Any

import pydantic

import peerupgrade

KINDS = ("dict", "dataclass", "pydantic")
SIZES = (5, 100)  # the lines of an order


@dataclasses.dataclass
class _Line:
    article: str
    count: int
    cents: int


@dataclasses.dataclass
class _Order:
    customer: str
    lines: list[_Line]
    cents: int


class _LineModel(pydantic.BaseModel):
    article: str
    count: int
    cents: int


class _OrderModel(pydantic.BaseModel):
    customer: str
    lines: list[_LineModel]
    cents: int


def _to_euros(order: dict[str, Any]) -> dict[str, Any]:
    lines = [
        {"article": line["article"], "count": line["count"], "euros": line["cents"] / 100}
        for line in order["lines"]
    ]
    return {"customer": order["customer"], "lines": lines, "euros": order["cents"] / 100}


def _to_cents(order: dict[str, Any]) -> dict[str, Any]:
    lines = [
        {"article": line["article"], "count": line["count"], "cents": round(line["euros"] * 100)}
        for line in order["lines"]
    ]
    return {"customer": order["customer"], "lines": lines, "cents": round(order["euros"] * 100)}


def _dataclass(order: dict[str, Any]) -> _Order:
    return _Order(order["customer"], [_Line(**line) for line in order["lines"]], order["cents"])


def _fields(order: _Order) -> dict[str, Any]:
    # `dataclasses.asdict` is so slow that it would hide the cost of peerupgrade.
    return {**vars(order), "lines": [vars(line) for line in order.lines]}


# How each kind of value is made from dictionaries, and back.
_CODECS: dict[str, tuple[Any, Any]] = {
    "dict": (lambda order: order, lambda order: order),
    "dataclass": (_dataclass, _fields),
    "pydantic": (_OrderModel.model_validate, _OrderModel.model_dump),
}


def _node(installed: str, store: str, directory: str) -> peerupgrade.Node:
    settings = peerupgrade.Settings(
        name=f"with-{installed}",
        installed=installed,
        store=store,
        state_dir=f"{directory}/{installed}",
        quarantine_s=0.0,
        on_stop="stay",
    )
    node = peerupgrade.Node(settings)
    for kind, (make, unmake) in _CODECS.items():
        node.collection(kind).format("1.0")
        if installed == "2.0":
            node.collection(kind).format(
                "2.0",
                encode=unmake,
                decode=make,
                upgrade=lambda order, make=make: make(_to_cents(order)),  # type: ignore[misc]
                downgrade=lambda order, unmake=unmake: _to_euros(unmake(order)),  # type: ignore[misc]
            )
    return node


async def _serve(store: str, directory: str) -> None:
    async with _node("1.0", store, directory):
        pass  # it stays a member, so the cluster keeps acting at 1.0
    async with _node("2.0", store, directory) as node:
        while request := await asyncio.to_thread(sys.stdin.readline):
            kind, size, count = request.split()
            lines = [{"article": f"a-{n}", "count": n, "cents": 250 * n} for n in range(int(size))]
            order = _CODECS[kind][0]({"customer": "ann", "lines": lines, "cents": 1250})
            orders, began_s = node.collection(kind), time.process_time()
            for _ in range(int(count)):
                await orders.put("k", order)
            taken_s = time.process_time() - began_s
            record = await orders.get("k")
            assert record is not None
            assert (record.format, record.value) == ("1.0", order)
            print(taken_s / int(count) * 1e6, flush=True)


if __name__ == "__main__":
    asyncio.run(_serve(*sys.argv[1:]))
