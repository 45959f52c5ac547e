"""Programs for release 0.1.0 work, and are told today's names."""

import dataclasses
import pickle

import pytest
import pytest_asyncio

import peerupgrade
from peerupgrade.adapters.compat.names import step_method
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.runtime.program.turn_callbacks import with_timeout


@pytest_asyncio.fixture
async def node(tmp_path):
    async with EmbeddedServer(tmp_path / "server") as server:
        yield peerupgrade.Node(
            peerupgrade.Settings(
                name="a",
                installed="1.0",
                store=server.url,
                state_dir=str(tmp_path / "a"),
                quarantine_s=0.1,
                gossip="",
            )
        )


def renamed(old, new):
    return pytest.warns(DeprecationWarning, match=f"^{old} is deprecated: use {new}$")


@pytest.mark.asyncio
async def test_methods_of_a_node(node):
    changes = []
    async with node:
        node.watch(lambda: changes.append(node.acting))
        with renamed("Node.events", "operations.events"):
            events = node.events()
        with renamed("Node.change", "operations.submit"):
            await node.pause("ann", "night")
        with renamed("Node.ledger", "operations.report"):
            assert (await node.ledger()).snapshot.record.pause.reason == "night"
        with renamed("Node.change", "operations.submit"):
            await node.resume("ann")
        node.tell("program", "started")
        assert (await anext(events)).event
        node.installed_changed("2.0")
        with renamed("Node.settled", "wait_settled"):
            await node.settled("2.0", timeout_s=60)
        with renamed("Node.history", "operations.history"):
            assert [one["kind"] for one in await node.history(1)]
        with renamed("Node.set_away", "operations.set_away"):
            await node.set_away(True)
        status = node.status()
        assert status.store_silent_s == 0
        assert status.record.settled
        assert dataclasses.replace(status, name="b").name == "b"
    assert "2.0" in changes


def test_a_node_shows_only_the_methods_of_today():
    node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="1.0"))
    assert {"is_active", "wait_settled"} <= set(dir(node))
    assert not {"settled", "steer", "watch"} & set(dir(node))
    assert callable(node.settled)


def test_the_argument_look():
    node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="1.0"))
    looked = []
    with renamed("the argument look", "is_done"):
        node.on_turn("install", look=looked.append)(print)
    (registered,) = node._application.turns._callbacks.values()
    assert registered.is_done == looked.append


def test_settings_of_probes_are_a_dataclass():
    probing = dataclasses.replace(peerupgrade.Probing(), failures=4)
    assert dataclasses.asdict(probing)["failures"] == 4


def test_steps_of_a_package():
    with renamed("peerupgrade.ReadyMade", "BuiltInSteps"):
        base = peerupgrade.ReadyMade

    class Mine(base):
        def look(self, context):
            return context

    assert peerupgrade.BuiltInSteps in Mine.__mro__
    assert step_method(Mine(), "is_done")(5) == 5

    class Plain:
        def look(self, context):
            return context

    with renamed("Plain.look", "is_done"):
        assert step_method(Plain(), "is_done")(5) == 5
    assert step_method(object(), "is_done") is None


@pytest.mark.asyncio
async def test_a_step_can_send_its_context_to_another_process():
    """Process pools and job queues pickle their arguments."""
    context = peerupgrade.TurnContext("restart", "2.0", "1.0", 1, task="reboot")

    def send(given):
        received = pickle.loads(pickle.dumps(given))
        received.report_wait("nobody receives this")
        assert received == context

    await with_timeout(send, "restart", 120)(context)
