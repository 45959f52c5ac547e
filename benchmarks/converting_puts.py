"""A program that writes and converts orders, for the benchmark `collections`.

It runs with whichever peerupgrade is on its path. Each line of its input names the work, a kind of
value, its size, and a number of records. It prints the microseconds that one record has taken.
"""

from __future__ import annotations

import asyncio
import dataclasses
import sys
import time
from typing import Any
from uuid import uuid4

import pydantic

import peerupgrade

KINDS = ("dict", "dataclass", "pydantic")
WORK = ("put", "converting_put", "conversion")
SIZES = (5, 100)  # the lines of an order

_upgrades_s: list[float] = []  # when each record was upgraded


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
    _upgrades_s.append(time.perf_counter())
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


def _node(installed: str, cluster: str, store: str, directory: str) -> peerupgrade.Node:
    settings = peerupgrade.Settings(
        name=f"with-{installed}",
        cluster=cluster,
        installed=installed,
        store=store,
        state_dir=f"{directory}/{cluster}/{installed}",
        quarantine_s=0.0,
        conversion_pace="full",
        on_stop="stay",
    )
    node = peerupgrade.Node(settings)
    for kind, (make, unmake) in _CODECS.items():
        own = {} if kind == "dict" else {"encode": unmake, "decode": make}
        node.collection(f"unchanged-{kind}").format("1.0", **own)
        node.collection(kind).format("1.0")
        if installed == "2.0":
            node.collection(kind).format(
                "2.0",
                **own,
                upgrade=lambda order, make=make: make(_to_cents(order)),  # type: ignore[misc]
                downgrade=lambda order, unmake=unmake: _to_euros(unmake(order)),  # type: ignore[misc]
            )
    return node


async def _put_s(orders: peerupgrade.Collection, order: Any, count: int) -> float:
    """Measure the processor time of some writes."""
    began_s = time.process_time()
    for _ in range(count):
        await orders.put("k", order)
    taken_s = time.process_time() - began_s
    record = await orders.get("k")
    assert record is not None
    assert (record.format, record.value) == ("1.0", order)
    return taken_s


async def _conversion_s(kind: str, order: Any, count: int, *where: str) -> float:
    """Measure the time from the first converted record to the last one, in a new cluster.

    The data version rises only at the master's next look, which would round the result up.
    """
    cluster = uuid4().hex
    async with _node("1.0", cluster, *where) as old, _node("2.0", cluster, *where) as new:
        batch = old.collection(kind).batch()
        for number in range(count):
            batch.put(str(number), _to_euros(_CODECS[kind][1](order)))
        await batch.commit()
        _upgrades_s.clear()
        await old.stop(leave=True)
        await new.wait_migrated("2.0")
        return _upgrades_s[-1] - _upgrades_s[0]


async def _serve(*where: str) -> None:
    async with _node("1.0", "mixed", *where):
        pass  # it stays a member, so the cluster keeps acting at 1.0
    async with _node("2.0", "mixed", *where) as node:
        while request := await asyncio.to_thread(sys.stdin.readline):
            work, kind, size, count = request.split()
            lines = [{"article": f"a-{n}", "count": n, "cents": 250 * n} for n in range(int(size))]
            order = _CODECS[kind][0]({"customer": "ann", "lines": lines, "cents": 1250})
            if work == "conversion":
                taken_s = await _conversion_s(kind, order, int(count), *where)
            else:
                name = f"unchanged-{kind}" if work == "put" else kind
                taken_s = await _put_s(node.collection(name), order, int(count))
            print(taken_s / int(count) * 1e6, flush=True)


if __name__ == "__main__":
    asyncio.run(_serve(*sys.argv[1:]))
