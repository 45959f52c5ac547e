"""The test in the guide's page on peers passes, and finds a forgotten gate."""

import sys
from contextlib import nullcontext
from types import ModuleType

import pytest

from peerupgrade.testing import Installed, rolling
from tests.support.guide import programs

GATE = 'self.node.is_active("2.0")'
# Programs cannot be copied between processes, so these releases share only what they have heard.
APART = """
from test_chat import Chat, NewChat, asynccontextmanager, partial, release

@asynccontextmanager
async def apart(kind, node, shared):
    class Heard(kind):
        def receive(self, message):
            super().receive(message)
            shared[node.settings.name, self.lines[-1]] = True

    async with release(Heard, node, {}) as chat:
        yield chat

old, new = partial(apart, Chat), partial(apart, NewChat)
"""


def in_one_process(source, monkeypatch, directory):
    chat, test = ModuleType("chat"), {}
    exec(source, vars(chat))
    monkeypatch.setitem(sys.modules, "chat", chat)
    exec(programs()["test_chat"], test)
    test["test_every_node_hears_every_message"]()


def in_two_processes(source, monkeypatch, directory):
    for name, text in {"chat": source, "test_chat": programs()["test_chat"], "two": APART}.items():
        (directory / f"{name}.py").write_text(text)
    old, new = (Installed(f"two:{name}", path=str(directory)) for name in ("old", "new"))

    @rolling(old=old, new=new, seeds=2, moves=15)
    async def test(chat, shared, rng):
        await chat.say("ada", text := str(rng.random()))
        assert all((name, f"ada: {text}") in shared for name in ("n1", "n2", "n3"))

    test()


@pytest.mark.parametrize("run", [in_one_process, in_two_processes])
def test_the_chat_passes(run, monkeypatch, tmp_path):
    run(programs()["chat"], monkeypatch, tmp_path)


def test_a_forgotten_gate_is_found(monkeypatch, tmp_path):
    with pytest.raises(AssertionError, match=r"1\. (n\d) gets the new release\n2\. an oper"):
        in_one_process(programs()["chat"].replace(GATE, "True"), monkeypatch, tmp_path)


@pytest.mark.parametrize("gate", [GATE, "True"], ids=["gate", "forgotten gate"])
def test_the_asgi_form_passes_only_with_its_gate(gate, monkeypatch):
    for name in ("chat", "chat_asgi", "test_chat_asgi"):
        monkeypatch.setitem(sys.modules, name, module := ModuleType(name))
        exec(programs()[name].replace(GATE, gate), vars(module))
    failure = pytest.raises(AssertionError, match="gets the new release")
    with nullcontext() if gate == GATE else failure:
        module.test_each_message_arrives_once()
