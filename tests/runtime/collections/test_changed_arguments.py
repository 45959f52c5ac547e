"""A conversion function may change its argument, without harm to the caller or the record."""

import asyncio
import gc
import itertools
import pickle
import threading
from collections import OrderedDict, deque
from dataclasses import dataclass
from functools import cached_property
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import msgspec
import pydantic
import pytest

from peerupgrade import ConflictError, DataError
from peerupgrade.core.messages.requests import StoredDocument, Write
from peerupgrade.runtime.collections import types
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.losses import find_unkept


class Plain:
    def __init__(self, content, extra=None):
        self.content, self.extra = content, extra


@dataclass(frozen=True, slots=True)
class Slotted:
    content: object


@dataclass
class Unhashable:
    content: object


class Native(msgspec.Struct):
    content: object


class Model(pydantic.BaseModel):
    content: object
    link: pydantic.HttpUrl = pydantic.HttpUrl("https://example.com")


class Named(NamedTuple):
    content: object


def resource():
    return (number for number in range(3))


def to_euros(price):
    price["amount"] //= 100
    return price


def to_cents(price):
    price["amount"] *= 100
    return price


def content(value):
    return value.content


def first(value):
    return value[0]


# How a program wraps a price, and how it gets the price back.
PROTECTED = {
    "dictionary": (lambda price: price, lambda price: price),
    "list": (lambda price: [price], first),
    "tuple": (lambda price: (price,), first),
    "deque": (lambda price: deque([price]), first),
    "subclass": (lambda price: OrderedDict({0: price}), first),
    "named tuple": (Named, content),
    "object": (Plain, content),
    "slots": (Slotted, content),
    "struct": (Native, content),
    "model with a URL": (lambda price: Model(content=price), content),
    "namespace": (lambda price: SimpleNamespace(**price), vars),
    "nested objects": (lambda price: Plain([Plain(price)]), lambda one: one.content[0].content),
    "object with a lock": (lambda price: Plain(price, threading.Lock()), content),
    "object with an asyncio lock": (lambda price: Plain(price, asyncio.Lock()), content),
    "beside a long list": (lambda price: [Plain(price), [0] * 20_000], lambda one: one[0].content),
    "beside a resource": (lambda price: [price, resource()], first),
}
SHAPES = {
    **PROTECTED,
    "object with a resource": (lambda price: Plain(price, resource()), content),
    "object of a large application": (lambda price: Plain(price, [0] * 20_000), content),
}


async def mixed_prices(cluster, shape):
    """Return the collection of a node with 2.0, in a cluster that acts at 1.0."""
    wrap, unwrap = SHAPES[shape]

    def release(node):
        prices = node.collection("prices")
        prices.format("1.0")
        prices.format(
            "2.0",
            encode=unwrap,
            decode=wrap,
            upgrade=lambda price: wrap(to_cents(price)),
            downgrade=lambda value: to_euros(unwrap(value)),
        )
        return prices

    await cluster.start("old", "1.0", release)
    await cluster.start("new", "2.0", release)
    return cluster.programs["new"]


def formats_with(encode=None, upgrade=to_cents, downgrade=to_euros):
    formats = Formats("prices")
    formats.register("1.0", None, None, None, None)
    formats.register("2.0", encode, None, upgrade, downgrade)
    return formats


def encoded(encode, value):
    return types.decode(formats_with(encode).encode(value, 1, 1).payload)


def converted(downgrade, value):
    return types.decode(formats_with(downgrade=downgrade).encode(value, 1, 0).payload)


@pytest.mark.parametrize("shape", PROTECTED)
async def test_the_caller_keeps_its_value(cluster, shape):
    prices, (wrap, unwrap) = await mixed_prices(cluster, shape), SHAPES[shape]
    await prices.put("k", value := wrap({"amount": 500}))
    assert unwrap(value) == unwrap((await prices.get("k")).value) == {"amount": 500}


@pytest.mark.parametrize("shape", SHAPES)
async def test_a_write_that_the_raise_overtakes_is_stored_as_it_was_meant(cluster, shape):
    prices, (wrap, unwrap) = await mixed_prices(cluster, shape), SHAPES[shape]
    store = cluster.nodes["new"].operations.ports.store
    call = store.call

    async def raise_first(request):
        if isinstance(request, Write):
            store.call = call
            await cluster.install("old", "2.0")
            await cluster.nodes["old"].wait_settled("2.0")
        return await call(request)

    store.call = raise_first
    await prices.put("k", wrap({"amount": 500}))
    record = await prices.get("k")
    assert (record.format, unwrap(record.value)) == ("2.0", {"amount": 500})


@pytest.mark.parametrize("shape", SHAPES)
async def test_a_batch_can_be_committed_again(cluster, shape):
    prices, (wrap, unwrap) = await mixed_prices(cluster, shape), SHAPES[shape]
    await prices.put("k", wrap({"amount": 100}))
    batch = prices.batch()
    batch.put("k", wrap({"amount": 500}), expect=0)
    with pytest.raises(ConflictError):
        await batch.commit()
    await prices.delete("k")
    await batch.commit()
    assert unwrap((await prices.get("k")).value) == {"amount": 500}


@pytest.mark.parametrize("converts", [True, False])
@pytest.mark.parametrize("shape", SHAPES)
async def test_a_batch_that_is_committed_again_has_the_corrected_value(cluster, shape, converts):
    wrap, unwrap = SHAPES[shape]
    if converts:
        prices = await mixed_prices(cluster, shape)
    else:
        prices = (await cluster.start("a", "1.0")).collection("prices")
        prices.format("1.0", encode=unwrap, decode=wrap)
    await prices.put("k", wrap({"amount": 100}))
    batch = prices.batch()
    batch.put("k", value := wrap({"amount": 500}), expect=0)
    for corrected in (600, 700):
        with pytest.raises(ConflictError):
            await batch.commit()
        unwrap(value)["amount"] = corrected
    await prices.delete("k")
    await batch.commit()
    assert unwrap((await prices.get("k")).value) == {"amount": 700}


async def test_a_loss_is_judged_by_the_value_as_it_was_given(cluster):
    prices = await mixed_prices(cluster, "dictionary")
    await prices.put("whole", {"amount": 500})
    with pytest.raises(DataError, match=r"'rounded' of 'prices' is not written.* change amount"):
        await prices.put("rounded", {"amount": 599})
    assert await prices.get("rounded") is None


def test_upgrade_and_encode_get_a_copy_too():
    price = {"amount": 5}
    assert types.decode(formats_with().encode(price, 0, 1).payload) == {"amount": 500}
    assert encoded(to_cents, price) == {"amount": 500}
    assert price == {"amount": 5}


def test_without_a_conversion_encode_is_called_once_with_the_object_itself():
    numbers = itertools.count(1)

    def encode(invoice):
        invoice.content = next(numbers)
        return invoice.content

    invoice = Plain([Plain("milk")])
    assert encoded(encode, invoice) == invoice.content == 1
    assert encoded(lambda _: next(numbers), Plain(Plain("milk"))) == 2


async def test_a_repeated_write_does_not_encode_a_changed_object_again(cluster):
    prices = (await cluster.start("a", "1.0")).collection("prices")
    prices.format("1.0", encode=lambda price: to_cents(price.content))
    await prices.put("k", Plain({"amount": 1}))
    batch = prices.batch()
    batch.put("k", Plain({"amount": 5}), expect=0)
    with pytest.raises(ConflictError):
        await batch.commit()
    await prices.delete("k")
    await batch.commit()
    assert (await prices.get("k")).value == {"amount": 500}


def test_a_rehearsal_blames_only_the_field_that_is_lost():
    def downgrade(note):
        del note["colour"]
        return note

    formats = formats_with(upgrade=lambda note: {**note, "colour": "red"}, downgrade=downgrade)
    payload = formats.encode({"text": "milk", "colour": "red"}, 1, 1).payload
    assert find_unkept(formats, StoredDocument("2.0", 1, payload), "1.0") == {"colour"}


def test_a_part_that_occurs_twice_is_converted_once_in_each_place():
    twice = [{"amount": 5}] * 2
    assert converted(lambda prices: [*map(to_cents, prices)], twice) == [{"amount": 500}] * 2


@pytest.mark.parametrize("extra", [None, Plain("note"), Plain(resource())])
def test_encode_converts_a_part_that_occurs_twice_once_in_each_place(extra):
    twice = [{"amount": 5}] * 2
    stored = encoded(lambda value: [*map(to_cents, value[0])], [twice, extra])
    assert (stored, twice[0]) == ([{"amount": 500}] * 2, {"amount": 5})


@pytest.mark.parametrize("write", [encoded, converted])
@pytest.mark.parametrize("extra", [None, Plain("note")])
def test_pickle_keeps_shared_references(write, extra):
    address = {"town": "Bern"}
    stored = write(pickle.dumps, {"bill": address, "ship": [address], "extra": extra})
    order = pickle.loads(stored)
    assert order["bill"] is order["ship"][0]


def test_a_repeated_tuple_causes_no_second_call_of_encode():
    calls = itertools.count(1)
    assert encoded(lambda _: next(calls), [(), (), Plain("note")]) == 1


def drawn_prices(rng, depth, seen):
    """Return a nested value, in which a price may occur twice, and a way to all of its prices."""
    if seen and rng.random() < 0.15:
        return rng.choice(seen)
    if not depth:
        seen.append(({"amount": 5}, lambda price: [price]))
        return seen[-1]
    parts = [drawn_prices(rng, depth - 1, seen) for _ in range(rng.randint(1, 3))]
    wrap, unwrap = PROTECTED[rng.choice(sorted(PROTECTED.keys() - _NOT_NESTED))]

    def prices(value):
        pairs = zip(parts, unwrap(value), strict=True)
        return [price for (_, find), part in pairs for price in find(part)]

    return wrap([part for part, _ in parts]), prices


_NOT_NESTED = {"namespace", "beside a long list", "beside a resource"}


@pytest.mark.parametrize("seed", range(100))
def test_in_a_generated_value_only_the_copy_changes(seed):
    rng, euro = Random(seed), Plain("euro")
    value, prices = drawn_prices(rng, rng.randint(1, 3), [])
    chosen = [rng.random() < 0.3 for _ in prices(value)]
    change = rng.choice((lambda amount: amount * 100, float))  # 5.0 is equal to 5

    def downgrade(pair):
        for price, is_chosen in zip(prices(pair[0]), chosen, strict=True):
            if is_chosen:
                price["amount"] = change(price.pop("amount"))
        return [pair[1] is euro, repr([price["amount"] for price in prices(pair[0])])]

    expected = repr([change(5) if is_chosen else 5 for is_chosen in chosen])
    assert converted(downgrade, [value, euro]) == [True, expected]
    assert {repr(price) for price in prices(value)} == {"{'amount': 5}"}


@pytest.mark.parametrize("euro", [object(), Plain("euro"), Slotted("euro"), Unhashable("euro")])
def test_a_constant_keeps_its_identity(euro):
    assert encoded(lambda currency: currency is euro, euro)
    assert converted(lambda currency: currency is euro, euro)
    assert converted(lambda price: {id(euro): "EUR"}[id(price.pop())], [euro]) == "EUR"
    price = Plain(euro)
    assert converted(lambda price: vars(price).pop("content") is euro, price)
    assert price.content is euro


def test_reading_a_cached_property_does_not_change_a_constant():
    class Currency:
        code = cached_property(lambda _: "EUR")

    euro = Currency()
    assert converted(lambda currency: [currency.code, currency is euro], euro) == ["EUR", True]


def test_a_resource_is_neither_used_twice_nor_closed():
    closed = []

    class File:
        def __del__(self):
            closed.append(True)

    assert converted(lambda value: list(value.content), Plain(resource())) == [0, 1, 2]
    file = File()
    converted(len, [file])
    gc.collect()
    assert not closed


def test_the_owner_of_a_container_hears_nothing_of_a_copy():
    class Tracked(list):
        def append(self, item):
            self.changes.append(item)

    lines = Tracked(["milk"])
    lines.changes = []
    assert (converted(list, lines), lines.changes) == (["milk"], [])


def test_a_value_may_contain_itself_only_if_the_conversion_resolves_that():
    order = Plain([])
    order.content.append(Plain({"amount": 5}, order))
    assert converted(lambda one: one.content.pop().extra is one, order)
    assert order.content
    cycle = []
    cycle.append(cycle)
    with pytest.raises(DataError, match="contains itself"):
        converted(list, cycle)


@pytest.mark.parametrize("shape", SHAPES)
async def test_a_batch_fails_if_an_object_has_changed_since_its_put(cluster, shape):
    prices, (wrap, unwrap) = await mixed_prices(cluster, shape), SHAPES[shape]
    batch, value = prices.batch(), wrap({"amount": 0})
    for key, amount in (("a", 100), ("b", 200)):
        unwrap(value)["amount"] = amount
        batch.put(key, value)
    with pytest.raises(DataError, match="record 'a' of 'prices' was changed after its put"):
        await batch.commit()
    assert await prices.get_many(["a", "b"]) == {}
