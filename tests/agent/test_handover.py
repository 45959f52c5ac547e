"""No signal is lost, and no file descriptor leaks, while an agent replaces itself."""

import subprocess
import sys

import pytest

# The first run replaces itself, and the second one prints the signals that wait for it. Like an
# agent, it has a second thread, which receives what the main thread holds back.
AGENT = """
import asyncio, os, signal, sys, threading
import uvloop
from peerupgrade.agent.program import handover
from peerupgrade.agent.program import signals
from peerupgrade.errors import ConfigError

loop, name, moment = sys.argv[1:]
if "_PEERUPGRADE_HANDOVER" in os.environ:
    handover.received_handover()
    print(*sorted(one.name for one in signal.sigpending()))
    sys.exit()

def send(now):
    if now == moment:
        caught, number = threading.Event(), signal.Signals[name]
        threading.Thread(target=receive, args=[number, caught]).start()
        caught.wait()

def receive(number, caught):
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
    signal.raise_signal(number)
    caught.set()

def execve(*arguments, real=os.execve):
    send("during")
    real(*arguments)

async def replace():
    for number in signals.STOPS + signals.REQUESTS:
        signals.catch_signal(number, lambda: print("too late", flush=True))
    send("queued")
    await asyncio.sleep(0)  # asyncio reads the signal, and will call its handler next
    send("before")
    held = await signals.hold_signals()
    send("after")
    handover.exec_next_agent(handover.Handover(signals_fd=held), {})

async def wait(*arguments, real=asyncio.wait, **options):
    send("pause")
    return await real(*arguments, **options)

os.execve, asyncio.wait = execve, wait
if loop == "again":
    handover._PAUSE_S = 0.01
    program = handover.RunningProgram(0, ("1.0", ""), os.pipe()[0], 0.0)
    handover.start_again(handover.Handover(program=program), ConfigError("no store"), {})
else:
    {"asyncio": asyncio, "uvloop": uvloop}[loop].run(replace())
"""


def waiting(*arguments, agent=AGENT):
    command = [sys.executable, "-c", agent, *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.split()


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize(
    ("name", "moment"),
    [("SIGTERM", "before"), ("SIGINT", "after"), ("SIGTERM", "during"), ("SIGHUP", "during")],
)
def test_the_next_agent_gets_the_signal(loop, name, moment):
    assert waiting(loop, name, moment) == [name]


def test_no_signal_is_made_up():
    assert waiting("uvloop", "SIGTERM", "never") == []


def test_a_signal_whose_handler_was_next_is_passed_on():
    assert waiting("asyncio", "SIGTERM", "queued") == ["SIGTERM"]


@pytest.mark.parametrize(("name", "moment"), [("SIGTERM", "during"), ("SIGHUP", "pause")])
def test_an_agent_that_starts_again_gets_the_signal(name, moment):
    assert waiting("again", name, moment) == [name]


# Prints the four descriptors that it hands over. Then it prints those that a child gets after the
# replacement, after a repeated start or after a failed `exec`.
LEAKING_AGENT = """
import asyncio, os, socket, sys
import uvloop
from peerupgrade.agent.program import handover, signals
from peerupgrade.errors import ConfigError, ProgramError

async def replace():
    sockets = {"127.0.0.1:80": socket.socket().detach()}
    program = handover.RunningProgram(0, ("1.0", ""), os.pipe()[0], 0.0, sockets=sockets)
    held = await signals.hold_signals()
    store = os.pipe()[0]
    for fd in (*sockets.values(), program.output_fd, store, held):
        print(os.readlink(f"/proc/self/fd/{fd}"), flush=True)
    handover.exec_next_agent(handover.Handover("", store, program, signals_fd=held), {})

async def list_descriptors():
    await (await asyncio.create_subprocess_exec("ls", "-l", "/proc/self/fd/")).wait()

received = handover.received_handover()
if received.program is None:
    if sys.argv[1] == "failed":
        sys.executable = "/nonexistent"
    try:
        uvloop.run(replace())
    except ProgramError as error:
        assert "/nonexistent" in str(error)
elif sys.argv[1] == "repeated" and "REPEATED" not in os.environ:
    handover._PAUSE_S = 0.01
    handover.start_again(received, ConfigError("no store"), {"REPEATED": "1"})
uvloop.run(list_descriptors())
"""


@pytest.mark.parametrize("start", ["replaced", "repeated", "failed"])
def test_no_child_inherits_what_was_handed_over(start):
    printed = waiting(start, agent=LEAKING_AGENT)
    handed_over, inherited = set(printed[:4]), set(printed[4:])
    assert inherited
    assert not handed_over & inherited
