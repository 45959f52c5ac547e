"""The floor of hiredis in pyproject.toml, which `scripts/floors` installs."""

import sys

import hiredis


def test_a_push_leaves_no_memory_behind():
    reader, pushes, before = hiredis.Reader(), 50_000, sys.getallocatedblocks()
    for _ in range(pushes):
        reader.feed(b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n")
        assert reader.gets()
    assert sys.getallocatedblocks() - before < pushes / 2
