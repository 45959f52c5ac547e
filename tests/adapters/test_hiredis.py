"""Old releases of hiredis leak memory with every push. `scripts/floors` installs one."""

import sys
from itertools import pairwise
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from peerupgrade.adapters.redis import redis_py

TEXTS = st.lists(st.sampled_from([b">", b">1", b"\r\n", b"\n", b"+x"])).map(b"".join)


def new_parser():
    connection = redis_py.UnixConnection(lambda: None)
    connection._parser.on_connect(connection)
    return connection.parse


def packed(texts, is_push):
    head = b"%s%d\r\n" % (b">" if is_push else b"*", len(texts))
    return head + b"".join(b"$%d\r\n%s\r\n" % (len(text), text) for text in texts)


def test_a_push_leaves_no_memory_behind():
    parse, pushes = new_parser(), 10_000
    data = packed([b"reply"], False) + packed([b"message", b"channel"], True)
    before = sys.getallocatedblocks()
    for _ in range(pushes):
        assert len(list(parse(data))) == 2
    assert sys.getallocatedblocks() - before < pushes / 2


@given(st.lists(st.tuples(st.lists(TEXTS, min_size=1), st.booleans()), min_size=1), st.data())
def test_the_way_around_the_leak_changes_no_reply_however_its_bytes_arrive(replies, draws):
    with patch.object(redis_py, "_LEAKS_PUSHES", True):
        parse = new_parser()
    data = b"".join(packed(*reply) for reply in replies)
    cuts = sorted({0, len(data), *draws.draw(st.sets(st.integers(0, len(data))))})
    assert [one for start, end in pairwise(cuts) for one in parse(data[start:end])] == replies
