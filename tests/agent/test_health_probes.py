"""The probes that the settings of a node name, against real listeners and programs."""

import asyncio
import contextlib
import socket
import ssl

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.probes.health_probes import fetch, health_checks, probing, running_version
from peerupgrade.core.membership.health import Probing
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.health_checks import HealthChecks
from tests.support.certificates import write_certificate

pytestmark = pytest.mark.asyncio


async def asked(**settings):
    """Why the program is not well, by its probes; "" if it is."""
    own = AgentSettings(**{"health_timeout_s": 20.0, **settings})
    made = HealthChecks()
    for check in health_checks(own):
        made.register(check, probing(own))
    return await made.run()


@contextlib.asynccontextmanager
async def serving(status, headers=None):
    async def answer(_):
        return web.Response(status=status, headers=headers)

    app = web.Application()
    app.router.add_get("/healthz", answer)
    async with TestServer(app) as server:
        yield str(server.make_url("/healthz"))


@pytest.mark.parametrize("status", [200, 204, 302])
async def test_a_url_with_the_expected_answer_is_healthy(status):
    async with serving(status, {"Location": "https://shop.invalid/"}) as url:
        assert await asked(health_url=url) == ""


async def test_an_untrusted_certificate_is_named_with_both_remedies(tmp_path):
    write_certificate(tmp_path, "server")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    server = TestServer(web.Application(), scheme="https")
    await server.start_server(ssl=context)
    try:
        said = await asked(health_url=str(server.make_url("/")))
    finally:
        await server.close()
    assert "is not trusted: self-signed certificate" in said
    assert "SSL_CERT_FILE" in said
    assert "curl" in said


@contextlib.asynccontextmanager
async def sending(*parts, endless=False):
    """Answer in pieces, with a pause after each."""

    async def answer(request):
        response = web.StreamResponse()
        await response.prepare(request)
        for part in parts:
            await response.write(part)
            await asyncio.sleep(0.05)
        if endless:
            await asyncio.Event().wait()
        return response

    app = web.Application()
    app.router.add_get("/", answer)
    async with TestServer(app) as server:
        yield str(server.make_url("/"))


async def test_an_answer_that_never_ends_is_healthy():
    async with sending(b"data: 1\n\n", endless=True) as url:
        assert await asked(health_url=url) == ""


async def test_a_version_may_arrive_in_pieces():
    async with sending(b'{"version": ', b'"2.0"}') as url:
        ask = running_version(AgentSettings(version_url=url))
        assert await ask() == "2.0"


async def test_a_long_answer_is_read_to_its_end_up_to_a_limit():
    async with sending(b"1" * 100_000, b"2") as url:
        assert (await fetch(url)).endswith("12")
    async with sending(*[b"1" * 600_000] * 2) as url:
        with pytest.raises(ConfigError, match="returned more than 1,048,576 bytes"):
            await fetch(url)


@pytest.mark.parametrize("status", [404, 503])
async def test_a_url_that_answers_otherwise_is_not(status):
    async with serving(status) as url:
        assert await asked(health_url=url) == f"{url} returned status {status}"


async def test_an_address_that_accepts_connections_is_healthy():
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = "{}:{}".format(*server.getsockname())
        assert await asked(health_address=address) == ""
    assert (await asked(health_address=address)).startswith(f"nothing listens on {address}")
    assert "does not answer" in await asked(health_url=f"http://{address}/")


async def test_a_command_that_succeeds_is_healthy():
    assert await asked(health_command="true") == ""
    said = await asked(health_command="sh -c 'echo no database >&2; exit 3'")
    assert said.endswith('failed with status 3 and printed "no database"')


async def test_every_probe_must_be_content():
    said = await asked(health_command="false", health_address="127.0.0.1:1")
    assert "nothing listens on 127.0.0.1:1" in said


async def test_settings_say_how_often_and_how_many():
    own = AgentSettings(
        health_interval_s=1.0,
        health_timeout_s=0.5,
        health_failures=4,
        health_successes=2,
        step_timeout_s=60.0,
    )
    assert probing(own) == Probing(1.0, 0.5, 4, 2, 60.0)
    assert health_checks(own) == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("health_interval_s", 0.0),
        ("health_timeout_s", -1.0),
        ("health_failures", 0),
        ("health_successes", 0),
        ("health_url", "localhost:8000"),
        ("health_url", "http://127.0.0.1:99999/"),
        ("health_url", "http://127.0.0.1:8080health"),
        ("version_url", "http://$HOST:8080/"),
        ("notify_url", "https:///hook"),
        ("health_address", "http://127.0.0.1:8080"),
        ("health_address", "localhost"),
    ],
)
async def test_invalid_probes_are_refused(name, value):
    with pytest.raises(ConfigError, match=f"^({name}|the URL of {name}|address)"):
        health_checks(AgentSettings(**{name: value}))
