"""A reader of the agent's output that stalls holds up neither the agent nor its program."""

import io
import logging
import os
import sys
import time

import pytest

from peerupgrade.agent.output.log_and_traces import Stderr, start_log

LINE = b"x" * 999 + b"\n"


@pytest.fixture
def pipe():
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb", buffering=0) as reader, os.fdopen(writing, "w") as writer:
        yield reader, writer


def test_what_nobody_reads_is_dropped_and_counted(monkeypatch, pipe):
    reader, writer = pipe
    monkeypatch.setattr(sys, "stderr", writer)
    stderr = Stderr()
    began_s = time.monotonic()
    for _ in range(1000):
        stderr.write(LINE, 0.2)
    assert time.monotonic() - began_s < 20  # not 0.2 s for each line
    read = reader.read(1 << 20)
    assert set(read.splitlines(keepends=True)) == {LINE}
    stderr.write(b"again\n", 0.2)
    dropped = 1_000_000 - len(read)
    note = f"\n({dropped:,} bytes were dropped, because nobody read them)\nagain\n"
    assert reader.read(1 << 20) == note.encode()


def test_the_log_does_not_wait_for_its_reader(monkeypatch, pipe):
    monkeypatch.setattr(sys, "stderr", pipe[1])
    root = logging.Logger("root")  # noqa: LOG001 - that of this process serves all tests
    monkeypatch.setattr(logging, "root", root)
    start_log("json")
    for _ in range(1000):
        root.info("x" * 1000)


@pytest.mark.parametrize("stderr", [None, io.StringIO()])
def test_an_agent_needs_no_stderr(monkeypatch, stderr):
    monkeypatch.setattr(sys, "stderr", stderr)
    Stderr().write(LINE, 1.0)
