"""A RabbitMQ server of one test, on loopback."""

import os
import socket
from contextlib import asynccontextmanager

from peerupgrade.testing.child import Child
from tests.support.ports import free_port
from tests.support.programs import program
from tests.support.waiting import until


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@asynccontextmanager
async def rabbitmq(home):
    """Run a server with its files in a new directory, and yield its URL."""
    home.mkdir()
    binaries, port, mapper = program("rabbitmq").parent, free_port(), free_port()
    (home / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
    )
    variables = {
        "PATH": f"{binaries}:{os.environ['PATH']}",
        "HOME": str(home),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(mapper),
        "RABBITMQ_NODENAME": "rabbit@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(home / "data"),
        "RABBITMQ_LOG_BASE": str(home),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none",
    }
    # Erlang would start its port mapper as a daemon that outlives the test.
    epmd, server = Child("epmd", home / "output"), Child("RabbitMQ", home / "output")
    try:
        await epmd.launch([str(binaries / "epmd")], variables, home)
        await until(lambda: _listens(mapper))
        await server.launch([str(binaries / "rabbitmq-server")], variables, home)
        await until(lambda: _listens(port) or not server.is_running)
        assert server.is_running, server.text()
        yield f"amqp://guest:guest@127.0.0.1:{port}//"
    finally:
        await server.end_all(grace_s=0)
        await epmd.end_all(grace_s=0)
