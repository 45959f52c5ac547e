"""Server programs to test with."""

import pytest

from peerupgrade.adapters.embedded.binary import ServerBinary, available_servers
from tests.support.programs import PROGRAMS, location

FETCHED = [
    name for name, (_, file) in PROGRAMS.items() if file in ("redis-server", "valkey-server")
]


def server_id(binary):
    return "memory" if binary is None else f"{binary.name}-{'.'.join(map(str, binary.version))}"


def _fetched(name):
    """Return a server that tests/conftest.py fetches when a test with it begins."""
    kind, _, version = PROGRAMS[name][0].partition("-server=")
    binary = ServerBinary(str(location(name)), kind, tuple(map(int, version.split("."))))
    return pytest.param(binary, marks=(pytest.mark.trial, pytest.mark.server(name)))


# The wheel's server comes first on PATH, so all other tests use it. Here, the system's server is
# always tested if there is one, and the rest in the trials.
*_OTHERS, _ALWAYS = available_servers()
SERVERS = [
    _ALWAYS,
    *(pytest.param(one, marks=(pytest.mark.trial, pytest.mark.server)) for one in _OTHERS),
    *map(_fetched, FETCHED),
]
on_every_server = pytest.mark.parametrize("binary", SERVERS, ids=server_id)
