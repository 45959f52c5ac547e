"""Both guards keep one version for the whole body of every kind of function."""

import asyncio
import inspect
from functools import wraps

import pytest


def hidden(function):
    return wraps(function)(lambda *args: function(*args))  # noqa: PLW0108


async def coroutine(node, go_on):
    await go_on.wait()
    return node.is_active("2.0")


def generator(node, _go_on):
    yield
    yield node.is_active("2.0")


async def async_generator(node, _go_on):
    yield
    yield node.is_active("2.0")


@pytest.mark.parametrize("function", [coroutine, generator, async_generator])
@pytest.mark.parametrize("guard", ["guard", "guard_sync", "over another decorator"])
async def test_the_upgrade_waits_for_the_body(cluster, guard, function):
    node, go_on = await cluster.start("a", "1.0"), asyncio.Event()
    if guard.startswith("guard"):
        body = getattr(node, guard)()(function)(node, go_on)
    else:
        body = node.guard_sync()(hidden(function))(node, go_on)
    if inspect.iscoroutine(body):
        rest = asyncio.create_task(body)
    elif inspect.isgenerator(body):
        next(body)
        rest = asyncio.to_thread(next, body)
    else:
        await anext(body)
        rest = anext(body)
    await cluster.advance(seconds=1)
    node.installed_changed("2.0")
    with pytest.raises(TimeoutError):
        await node.wait_migrated("2.0", timeout_s=60)
    assert node.is_active("2.0")  # the caller is not part of the operation
    go_on.set()
    assert await rest is False
    if inspect.isgenerator(body):
        body.close()
    elif inspect.isasyncgen(body):
        await body.aclose()
    await node.wait_migrated("2.0", timeout_s=60)


async def test_a_guarded_generator_gets_values_and_errors_and_returns_its_result(cluster):
    node = await cluster.start("a", "1.0")

    @node.guard_sync()
    def echo():
        with pytest.raises(KeyError):
            yield (yield)
        return "done"

    body = echo()
    assert (next(body), body.send(1)) == (None, 1)
    with pytest.raises(StopIteration, match="done"):
        body.throw(KeyError())
