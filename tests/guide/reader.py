"""Does what the guide says, as a reader would: in terminals, one block after the other."""

import os
import re
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import psutil

from tests.support.ports import free_digits, free_port
from tests.support.system import all_processes

# These run until they are stopped, so each gets a terminal of its own.
_FOREGROUND = re.compile(
    r"(python -m )?peerupgrade node (?!.*(&|--check)$)|python3? (client|price)\.py"
)
# What a reader waits for before the next step, by a part of such a command.
_AWAITED = {
    "--cluster trial --installed 1.0": "peerupgrade status --cluster trial | grep 'acting *1.0'",
    "price.py": "grep euros price.py.out",
}
# These only show something, so a reader repeats them until the cluster is ready.
_QUESTIONS = re.compile(r"peerupgrade (status|why|members|upgrade status|downgrade plan)|curl")
_SESSION = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)  # commands and their output
# A reader has more time than a test.
_SHORTER = {
    r"--seeds \d+": "--seed 7",
    "load-test --nodes 100": "load-test --nodes 3 --versions 1 --processes 1",
    "--soak 1s": "--soak 0.1s",
    "sleep 1\\b": "sleep 0.2",
}
# A node that starts slowly says what it waits for. A page cannot show when that happens.
_EMBEDDING = re.compile(r"python3? (shop|aiohttp_app|chat)\.py")
# The shell reports a job that a signal has ended during whichever command happens to come next.
_JOB_ENDED = re.compile(r"^\[\d+\][-+ ] +Terminated .*\n", re.MULTILINE)
_COMMAND_S = 600  # only a command that hangs takes so long
_AGAIN_S = 0.3
_ATTENTION = re.compile("5: (command )?peerupgrade")  # for example `why` while there are blockers
_START = """
set -m
trap 'echo "$?: $BASH_COMMAND" >>failed' ERR
"""


class Reader:
    """A reader with a directory, and a terminal in which commands run.

    Args:
        directory: where to work.
        path: directory with the program `peerupgrade`.
    """

    def __init__(self, directory, path):
        self.directory = directory
        (directory / "run").mkdir(mode=0o700)
        plain = {k: v for k, v in os.environ.items() if not k.startswith("PEERUPGRADE_")}
        self.environment = {
            **plain,
            "PATH": f"{path}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "XDG_RUNTIME_DIR": str(directory / "run"),
            "XDG_STATE_HOME": str(directory / "state"),
            "PYTHONUNBUFFERED": "1",  # as in a terminal
            "COLUMNS": "100",
            "PEERUPGRADE_QUARANTINE_S": "0",
            "PEERUPGRADE_LOCK_TTL_S": "1.5",
        }
        self._ports = {  # of services on this machine
            "800": free_digits(),
            "6390": str(free_port()),
            "6379": str(free_port()),
            "6380": str(free_port()),
        }
        self._terminals = {}
        self._output = (directory / "output").open("w+")
        self._status, status = os.pipe()
        self._shell = subprocess.Popen(
            ["bash"],
            cwd=directory,
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            pass_fds=[status],
            text=True,
        )
        self._done = f"\necho >&{status}\n"
        os.close(status)
        self._type(_START)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        own = str(self.directory / "run")
        for process in all_processes(["environ", "cwd"]):
            is_own = (process.info["environ"] or {}).get("XDG_RUNTIME_DIR") == own
            # Redis overwrites its environment.
            if is_own or (process.info["cwd"] or "").startswith(str(self.directory)):
                with suppress(psutil.NoSuchProcess):
                    process.kill()
        for process in (self._shell, *self._terminals.values()):
            process.wait()
        self._shell.stdin.close()
        self._output.close()
        os.close(self._status)

    def do(self, block):
        """Save a file, or run commands and compare what they print."""
        text = self._adapted(block.text)
        if block.file:
            (self.directory / block.file).write_text(text)
        elif block.language == "sh" and _FOREGROUND.match(text):
            self._run_in_own_terminal(text.strip())
            for part, condition in _AWAITED.items():
                if part in text:
                    self.run(f"until {condition}; do sleep {_AGAIN_S}; done")
        elif block.language == "sh":
            self.run(text)
        elif block.language == "console":
            for command, expected in _SESSION.findall(text):
                self._expect(command, expected)

    def _adapted(self, text):
        # All in one pass, because a free port such as 63801 begins like one of the guide's.
        ports = rf"(?<=\D)(?:{'|'.join(self._ports)})(?=\d?\D)"
        text = re.sub(ports, lambda found: self._ports[found[0]], text)
        for long, short in _SHORTER.items():
            text = re.sub(long, short, text)
        return text

    def run(self, commands):
        """Run commands that must succeed, and return what they print."""
        commands = self._adapted(commands)
        failed = self.directory / "failed"
        failed.unlink(missing_ok=True)
        printed = self._type(commands)
        if failed.exists():
            lines = failed.read_text().splitlines()
            wrong = [line for line in lines if not _ATTENTION.match(line)]
            assert not wrong, f"{wrong}\n{printed}"
        return printed

    def _type(self, text):
        begin = self._output.seek(0, os.SEEK_END)
        self._shell.stdin.write(text + self._done)
        self._shell.stdin.flush()
        ended, _, _ = select.select([self._status], [], [], _COMMAND_S)
        self._output.seek(begin)
        printed = _JOB_ENDED.sub("", self._output.read())
        assert ended, f"{text} does not end; it has printed:\n{printed}"
        os.read(self._status, 1)
        return printed

    def _expect(self, command, expected):
        # Where a long line is wrapped depends on the names and times in it.
        pattern = r"\s+".join(map(re.escape, expected.split())).replace(r"\.\.\.", ".*")
        wanted = re.compile(pattern, re.DOTALL)

        if _QUESTIONS.match(command):
            until_s, printed = time.monotonic() + _COMMAND_S, self._type(command)
            while not wanted.fullmatch(printed.strip()) and time.monotonic() < until_s:
                time.sleep(_AGAIN_S)
                printed = self._type(command)
        else:
            printed = self.run(_EMBEDDING.sub(r"\g<0> 2>>notices.log", command))
        assert wanted.fullmatch(printed.strip()), f"{command} prints:\n{printed}\n{self._state()}"

    def _state(self):
        """Describe the programs in the background, one of which may have failed long before."""
        return self._type(f"jobs; tail -v -n 40 {self.directory}/*.log {self.directory}/*.out")

    def _run_in_own_terminal(self, command):
        """Start a command that does not end; one that has the same name is stopped first."""
        name = re.search(r"--name (\w+)|$", command)[1] or command.split()[1]
        before = self._terminals.get(name)
        if before is not None:
            before.send_signal(signal.SIGINT)
            assert before.wait(120) == 0
        with (self.directory / f"{name}.out").open("w") as output:
            self._terminals[name] = subprocess.Popen(
                ["bash", "-c", f"exec {command}"],
                cwd=self.directory,
                env=self.environment,
                stdout=output,
                stderr=output,
            )
