"""Two releases listen at one address: who gets a connection?"""

import errno
import socket
import sys
from contextlib import suppress

import pytest

from peerupgrade.adapters.listening import ListeningSockets
from peerupgrade.errors import ConfigError
from tests.support.ports import free_port

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the kernel of Linux chooses")

HOSTS = {  # where the program listens -> where its clients ask
    "127.0.0.1": "127.0.0.1",
    "0.0.0.0": "127.0.0.1",
    "[::1]": "::1",
    "[::]": "127.0.0.1",
}
TIMES = 20


def connect(address):
    if "/" in address:
        client = socket.socket(socket.AF_UNIX)
        client.connect(address)
        return client
    host, _, port = address.rpartition(":")
    return socket.create_connection((HOSTS[host], int(port)))


def listen(address):
    """Open sockets that get all connections."""
    opened = ListeningSockets.open([address])
    opened.take_over()
    return opened


def accepted(sockets):
    """Accept what waits, and return how many connections that were."""
    ((_, descriptor),) = sockets.descriptors.items()
    listening, count = socket.socket(fileno=socket.dup(descriptor)), 0
    listening.setblocking(False)
    with listening, suppress(BlockingIOError):
        while True:
            listening.accept()[0].close()
            count += 1
    return count


def shares(address, *releases):
    """Connect many times, and return how many connections each release got."""
    for _ in range(TIMES):
        connect(address).close()
    return [accepted(sockets) for sockets in releases]


@pytest.fixture(params=[*HOSTS, "path"])
def address(request, tmp_path):
    host = request.param
    if ":" in host and not socket.has_ipv6:
        pytest.skip("this machine has no IPv6")
    return str(tmp_path / "socket") if host == "path" else f"{host}:{free_port()}"


def test_a_release_gets_no_connection_before_it_takes_over(address):
    older = listen(address)
    for _ in range(3):  # the next one always finds what the last one has left
        newer = ListeningSockets.open([address], older)
        assert shares(address, older, newer) == [TIMES, 0]
        newer.take_over()
        assert shares(address, older, newer) == [0, TIMES]
        older.close()
        assert shares(address, newer) == [TIMES]
        older = newer
    older.close()


def test_a_release_that_never_takes_over_leaves_no_trace(address):
    older = listen(address)
    ListeningSockets.open([address], older).close()
    assert shares(address, older) == [TIMES]
    older.close()


@pytest.mark.parametrize("host", HOSTS)
def test_only_a_probe_reaches_the_newer_release(host):
    address = f"{host}:{free_port()}"
    older = listen(address)
    newer = ListeningSockets.open([address], older)
    port = int(address.rpartition(":")[2])
    (target, *_) = socket.getaddrinfo(HOSTS[host], port, type=socket.SOCK_STREAM)
    for _ in range(3):
        with newer.probe(target) as probe:
            probe.setblocking(True)
            probe.connect(target[4])
        assert shares(address, older, newer) == [TIMES, 1]
    older.close()
    newer.close()


def test_an_address_that_something_uses_is_named(address):
    taken = listen(address)
    with pytest.raises(ConfigError, match="the program cannot listen on") as caught:
        ListeningSockets.open([address])
    assert address in str(caught.value)
    assert shares(address, taken) >= [TIMES]
    taken.close()
    ListeningSockets.open([address]).close()


def test_a_file_that_is_no_socket_stays(tmp_path):
    (tmp_path / "notes").write_text("important")
    with pytest.raises(ConfigError, match=r"notes \(it is no socket\)"):
        ListeningSockets.open([str(tmp_path / "notes")])
    assert (tmp_path / "notes").read_text() == "important"


def test_a_low_port_names_the_right_that_it_needs(monkeypatch):
    def refuse(_socket, _address):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    with pytest.raises(ConfigError, match="AmbientCapabilities=CAP_NET_BIND_SERVICE"):
        ListeningSockets.open(["127.0.0.1:80"])


def test_a_name_is_refused():
    with pytest.raises(ConfigError, match="'localhost' is not an IP address"):
        ListeningSockets.open(["localhost:8000"])


def test_a_check_leaves_no_trace(address, tmp_path):
    ListeningSockets.check([address], is_in_use=False)
    assert list(tmp_path.iterdir()) == []
    taken = listen(address)
    ListeningSockets.check([address], is_in_use=True)
    with pytest.raises(ConfigError, match="cannot listen"):
        ListeningSockets.check([address], is_in_use=False)
    assert shares(address, taken) >= [TIMES]
    taken.close()


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_accepted_connections_send_without_delay(host):
    address = f"{host}:{free_port()}"
    sockets = listen(address)
    listening = socket.socket(fileno=socket.dup(sockets.descriptors[address]))
    with listening, connect(address), listening.accept()[0] as connection:
        assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
    sockets.close()


def test_a_trial_connection_reaches_only_the_newer_release(address):
    older = listen(address)
    newer = ListeningSockets.open([address], older)
    with newer.connection(address):
        assert shares(address, older, newer) == [TIMES, 1]
    newer.close()
    older.close()


def copy_of(sockets):
    """Return a copy of a listening socket, such as a process has that inherited it."""
    (descriptor,) = sockets.descriptors.values()
    return socket.socket(fileno=socket.dup(descriptor))


def test_a_copy_of_a_retired_socket_gets_no_connection(address):
    first = listen(address)
    with copy_of(first):
        second = ListeningSockets.open([address], first)
        second.take_over()
        first.retire()
        third = ListeningSockets.open([address], second)
        assert shares(address, second, third) == [TIMES, 0]
        third.take_over()
        assert shares(address, second, third) == [0, TIMES]
    second.close()
    third.close()
