"""Secrets are planted in every setting, and everything that the node shows is searched for them."""

import asyncio
import re
import socket
from contextlib import AsyncExitStack, ExitStack

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import TestServer
from redis.asyncio import Redis

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.api.certificates import client_context
from tests.support.certificates import write_certificate
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

PLANTED = re.compile(r"c4n4ry[\w-]*")
GOSSIP_KEY = f"{'c4n4ry':A<43}="  # 32 bytes in base64
TOKENS = {scope: f"c4n4ry-token-of-{scope}" for scope in ("read", "operate", "admin")}
SETTINGS = """
notify_url = "{hook}/c4n4ry-notify_url"
notify_proxy = "{hook}/c4n4ry-notify_proxy"
notify_key = "c4n4ry-notify_key"
notify_events = ["held", "rollout-paused"]
notify_command = "sh -c 'echo password=c4n4ry-notify_command >&2; exit 1'"
token = "c4n4ry-token"
tokens = "{directory}/tokens"
keyring = "{directory}/keys"
certificate = "{directory}/node.pem"
certificate_key = "{directory}/node.key"
health_url = "http://ann:c4n4ry-health_url@127.0.0.1:{closed}/?k=c4n4ry-query"
probe_headers.X-Key = "c4n4ry-probe_headers"
version_url = "http://ann:c4n4ry-version_url@127.0.0.1:{closed}/"
run = "sh -c 'sleep 1; exit 3' --password c4n4ry-run"
on_acting_command = "sh -c 'echo token: c4n4ry-on_acting_command'"
prepare_command = "sh -c 'echo password=c4n4ry-prepare_command'"
drain_command = "sh -c 'echo api_key=c4n4ry-drain_command'"
install_command = "sh -c 'echo password=c4n4ry-install_command; exit 3' --token c4n4ry-install"
verify_command = "sh -c 'echo password=c4n4ry-verify_command'"
undrain_command = "sh -c 'echo password=c4n4ry-undrain_command; exit 1'"
is_done_command = "sh -c 'echo password=c4n4ry-is_done_command; exit 2'"

[label_commands]
load = "sh -c 'echo password=c4n4ry-label; exit 1'"

[[checks]]
name = "errors"
prometheus = "http://ann:c4n4ry-prometheus@127.0.0.1:{closed}"
query = "errors"
at_most = 1

[[checks]]
name = "answers"
url = "http://ann:c4n4ry-check-url@127.0.0.1:{closed}/?k=c4n4ry-check-query"
at_least = 1

[[checks]]
name = "load"
command = "sh -c 'echo password=c4n4ry-check-command; exit 1'"
at_most = 1
"""


@pytest.fixture
def closed():
    """A port that refuses connections."""
    with ExitStack() as stack:
        held = stack.enter_context(socket.socket())
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


@pytest_asyncio.fixture
async def hook():
    """A server for notifications and traces, and what it has received."""
    got = []

    async def receive(request):
        got.append(repr(dict(request.headers)) + repr(await request.read()))
        return web.Response(status=500 if len(got) < 3 else 200)

    app = web.Application()
    app.router.add_post("/{path:.*}", receive)
    async with TestServer(app) as server:
        yield str(server.make_url("")).rstrip("/"), got


@pytest_asyncio.fixture
async def store(tmp_path):
    """A store with a planted password."""
    async with EmbeddedServer(tmp_path / "store", password="c4n4ry-store") as running:
        yield running


@pytest_asyncio.fixture
async def lock_servers(tmp_path):
    """Two servers that designate the master together with the store."""
    async with AsyncExitStack() as stack:
        yield [
            await stack.enter_async_context(
                EmbeddedServer(tmp_path / f"locks{number}", password=f"c4n4ry-locks{number}")
            )
            for number in (1, 2)
        ]


async def answers(url, certificate):
    """Ask a node for everything that it tells, and yield each path with the answer."""
    connector = aiohttp.TCPConnector(ssl=client_context(str(certificate)))
    headers = {"Authorization": "Bearer c4n4ry-token"}
    async with aiohttp.ClientSession(url, headers=headers, connector=connector) as http:
        async with http.get("/openapi.json") as response:
            paths = (await response.json())["paths"]
        for path, operations in paths.items():
            if "get" not in operations:
                continue
            place = path.replace("{topic}", "troubleshooting").replace("{node}", "a")
            text = b""
            try:
                async with asyncio.timeout(1), http.get(place) as response:
                    async for chunk in response.content.iter_any():
                        text += chunk
            except TimeoutError:  # a stream
                pass
            yield path, text.decode()


COMMANDS = (
    *("why", "status", "members", "history", "doctor", "upgrade status", "upgrade logs"),
    *("data status", "raise list", "raise show"),
)
WELL = {"health_url": "", "version_url": "", "run": "sleep 1000", "label_commands": "load='echo 1'"}
RETURNS = WELL | {
    "run": "",
    "install_command": "sh -c 'for one in a b; do echo 2.0 >{directory}/$one.version; done'",
    "restart_command": "sh -c 'echo password=c4n4ry-restart_command'",
}
OLD_ONLY = "sh -c 'echo password=c4n4ry-of-a-check >&2; grep 1.0 {directory}/a.version'"
UNWELL = {name: text for name, text in RETURNS.items() if name != "version_url"} | {
    "health_command": OLD_ONLY,
    "health_interval_s": "0.5",
    "version_command": OLD_ONLY,
}


async def stored(url):
    """Yield each key of a store with what it holds."""
    async with Redis.from_url(url) as redis:
        read = {
            b"hash": redis.hgetall,
            b"stream": redis.xrange,
            b"string": redis.get,
            b"set": redis.smembers,
        }
        for key in await redis.keys():
            yield key.decode(), await read[await redis.type(key)](key)


@pytest.mark.parametrize(
    ("settings", "fails"),
    [
        ({}, "label_commands.load"),
        (WELL | {"undrain_command": "true"}, "install_command"),
        (UNWELL, "health_command"),
        (RETURNS, "undrain_command"),
    ],
    ids=["the program fails", "an installation fails", "a check fails", "the return fails"],
)
async def test_no_secret_of_any_setting_is_shown(
    agents, store, lock_servers, hook, closed, tmp_path, monkeypatch, settings, fails
):
    url, got = hook
    write_certificate(tmp_path, "node")
    KeyringFile(tmp_path / "keys").save(Keyring([Key.from_text(GOSSIP_KEY)]))
    lines = [f"{scope} {scope} {token}" for scope, token in TOKENS.items()]
    (tmp_path / "tokens").write_text("\n".join(lines))
    config = tmp_path / "settings.toml"
    lines = SETTINGS.format(hook=url, directory=tmp_path, closed=closed).splitlines(keepends=True)
    config.write_text("".join(one for one in lines if settings.get(one.partition(" =")[0]) != ""))
    config.chmod(0o600)
    agents.environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": url, "OTEL_BSP_SCHEDULE_DELAY": "100"}
    monkeypatch.setenv("PEERUPGRADE_TOKEN", "c4n4ry-token")
    agents.settings["LOCK_SERVERS"] = " ".join(server.url for server in lock_servers)
    settings = {key: text.replace("{directory}", str(tmp_path)) for key, text in settings.items()}
    await agents.form("a", "b", config=str(config), **settings)
    shown = {"start": await agents.ask("a", "upgrade", "start", "2.0", "--on-unhealthy", "pause")}

    async def failed():
        why = (await agents.ask("a", "why"))[1]["blockers"]
        return any(f"{fails} " in one["evidence"] and "***" in one["evidence"] for one in why)

    await eventually(failed)
    shown["hold"] = await agents.ask("a", "hold", "--reason", "it failed")
    await until(lambda: any("failed" in text for text in got))  # people were notified

    for words in COMMANDS:
        shown[words] = await agents.ask("a", *words.split())
    address = (await agents.members("a"))["a"]["address"]
    shown |= {path: text async for path, text in answers(address, tmp_path / "node.pem")}
    for server in (store, *lock_servers):
        shown |= {key: text async for key, text in stored(server.url)}
    shown |= {name: (tmp_path / f"{name}.log").read_text() for name in "ab"}
    shown["notifications and traces"] = got
    files = (path for path in (tmp_path / "state").rglob("*") if path.is_file())
    shown |= {str(path): path.read_bytes() for path in files}
    _, *private_key, _ = (tmp_path / "node.key").read_text().splitlines()
    leaks = {
        place: {*PLANTED.findall(str(text)), *(line for line in private_key if line in str(text))}
        for place, text in shown.items()
    }
    assert {place: found for place, found in leaks.items() if found} == {}
