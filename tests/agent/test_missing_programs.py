"""Commands that cannot be run are found before a node is taken down for them."""

import asyncio
import sys
from functools import partial
from pathlib import Path

import pytest

from peerupgrade.agent.commands.missing_programs import (
    brought_by,
    find_lack,
    missing_programs,
    with_lookup,
)
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext

CONTEXT = TurnContext("prepare", "2.0", "1.0", 1)
MARK = b"\xef\xbb\xbf"


@pytest.fixture
def script(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def write(content, mode=0o755):
        (tmp_path / "script").write_bytes(content)
        (tmp_path / "script").chmod(mode)

    return write


@pytest.mark.parametrize(
    ("content", "lack"),
    [
        (b"#!/bin/sh\r\nexit\r\n", "lines end with a carriage return (CRLF)"),
        (b"#!/usr/bin/env python3\r\n", "lines end with a carriage return (CRLF)"),
        (b"#!/no/such/python -u\n", "/no/such/python, which ./script names in its first line"),
        (b"#!/usr/bin/env no-such-python\n", "no-such-python, which ./script names"),
        (b"#!/usr/bin/env python3 -u\n", "python3 -u, which ./script names"),
        (
            MARK + b"#!/usr/bin/env python3\n",
            "does not begin with #!, so sh would run it, not python3",
        ),
        (b"# Our licence\n\n#!/usr/bin/python3\n", "sh would run it, not /usr/bin/python3"),
    ],
)
def test_a_script_that_cannot_be_run_says_why(script, content, lack):
    script(content)
    assert lack in find_lack(["./script"]).what
    assert lack in find_lack(["env", "X=1", "./script"]).what


@pytest.mark.parametrize(
    "content",
    [
        *(b"#!/bin/sh\n", b"#! /bin/sh -e\n", b"#!/usr/bin/env sh\n", b"#!/usr/bin/env -S sh -e\n"),
        *(b"#!/usr/bin/env -S X=1 sh\n", b"#!/bin/sh", b"", b"exit\n", b"\x7fELF\r\n"),
        MARK + b"#!/bin/bash\n",  # sh complains about the first line, and runs the others
        b"cat >install <<end\n#!/usr/bin/python3\n",
    ],
)
def test_a_script_that_can_be_run_lacks_nothing(script, content):
    script(content)
    assert find_lack(["./script"]) is None


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have other programs")
def test_a_program_for_another_system_is_named(script):
    own = bytearray(Path(sys.executable).read_bytes()[:64])
    script(bytes(own))
    assert find_lack(["./script"]) is None
    script(bytes(own) + b"\0/lib/ld-other.so.1\0")
    assert "/lib/ld-other.so.1, which loads ./script" in find_lack(["./script"]).what
    own[18] ^= 1
    script(bytes(own))
    assert "built for another kind of processor" in find_lack(["./script"]).what


def test_a_shell_needs_its_script(script, tmp_path):
    assert "./script, which is missing" in find_lack(["sh", "./script"]).what
    assert f"relative paths count from {tmp_path}" in find_lack(["python3", "script"]).hint
    script(b"exit\r\n", 0o644)
    assert "carriage return" in find_lack(["bash", "script"]).what
    assert "carriage return" in find_lack(["bash", "-eu", "-x", "script"]).what
    assert find_lack(["python3", "script"]) is None, "Python reads such lines"
    assert find_lack(["sh", "-c", "no-such-file"]) is None
    assert find_lack(["./script"]).hint == "make it executable: chmod +x ./script"
    assert "it is not in the PATH" in find_lack(["no-such-program"]).hint


@pytest.mark.parametrize(
    "starter", ["nice -n 5", "nohup", "timeout -k 5 -s KILL 10s", "setsid -w nice", "env X=1 nice"]
)
def test_what_another_program_starts_is_looked_up(script, starter):
    script(b"#!/bin/sh\r\n")
    assert "carriage return" in find_lack([*starter.split(), "./script"]).what
    assert (
        "no-such-program, which is missing" in find_lack([*starter.split(), "no-such-program"]).what
    )
    assert find_lack([*starter.split(), "sh", "-ec", "no-such-program"]) is None


def prepare(settings, *steps, own=None):
    look_up = partial(missing_programs, settings, brought_by(steps))
    return asyncio.run(with_lookup(look_up, own)(CONTEXT))


def test_no_node_is_drained_for_a_command_that_cannot_run(script):
    settings = AgentSettings(install_command="./script {version}")
    with pytest.raises(ConfigError, match=r"install_command needs ./script, which is missing"):
        prepare(settings, "install")
    assert prepare(settings, "install", own=lambda _: script(b"exit") or "got it") == "got it"


def test_the_program_of_a_release_must_be_there_unless_a_step_brings_it(tmp_path):
    settings = AgentSettings(run=f"{tmp_path}/{{version}}/app --port 1", verify_command="./no")
    with pytest.raises(ConfigError, match=r"needs .*/2\.0/app, which is missing"):
        prepare(settings, "drain")
    for step in ("prepare", "install"):
        assert prepare(settings, step) is None
    (tmp_path / "2.0").mkdir()
    (tmp_path / "2.0" / "app").write_bytes(b"#!/bin/sh\r\n")
    (tmp_path / "2.0" / "app").chmod(0o755)
    with pytest.raises(ConfigError, match="carriage return"):
        prepare(settings, "install")


@pytest.mark.parametrize(
    ("argv", "hint"),
    [
        (["PORT=80", "myapp"], "variables need env before them"),
        (["ulimit", "-n", "100"], "only shells know it: use sh -c 'ulimit ...'"),
        (["./my", "app", "serve"], "quote the path, because it has a blank: './my app'"),
        (["./other", "app"], "relative paths count from"),
    ],
)
def test_what_only_a_shell_understands_is_named(tmp_path, monkeypatch, argv, hint):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my app").touch()
    assert hint in find_lack(argv).hint
