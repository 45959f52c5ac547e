"""What the agent sends for a notification, against real listeners and programs."""

import asyncio
import logging
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.notifying.chat_text import literal
from peerupgrade.agent.notifying.notification_senders import _fields, notifying
from peerupgrade.core.explain.notifications import Notification
from peerupgrade.errors import ConfigError, UnavailableError
from peerupgrade.runtime.operators.receivers import ReceiverError
from tests.support.ports import free_port
from tests.support.values import replace

HELD = Notification(id="7-0", event="held", text="held (closing)", by="ann", at_ms=86_400_000)


async def send(**settings):
    (receiver,) = notifying(AgentSettings(**settings), "shop")
    await receiver.callback(HELD)


@pytest.mark.asyncio
async def test_a_command_gets_it_in_its_environment(tmp_path):
    told = tmp_path / "told"
    words = "$PEERUPGRADE_ID $PEERUPGRADE_EVENT $PEERUPGRADE_BY: $PEERUPGRADE_TEXT"
    await send(notify_command=f"sh -c 'echo \"{words}\" >{told}'")
    assert told.read_text() == "7-0 held ann: shop: held (closing)\n"
    with pytest.raises(ConfigError, match="failed with status 3"):
        await send(notify_command="sh -c 'exit 3'")


@pytest.mark.asyncio
async def test_a_url_gets_it_as_json():
    got = []

    async def receive(request):
        got.append(await request.json())
        return web.Response()

    async with serving(receive) as server:
        await send(notify_url=str(server.make_url("/")))
    assert got == [
        {
            "cluster": "shop",
            "id": "7-0",
            "event": "held",
            "text": "shop: held (closing)",
            "content": "shop: held (closing)",
            "by": "ann",
            "at_ms": 86_400_000,
            "at": "1970-01-02T00:00:00.000Z",
        }
    ]


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("form", "body"),
    [
        ("slack", {"text": "shop: held (a &lt;b&gt;), by ann"}),
        ("google-chat", {"text": "shop: held (a `<\u200bb>),` by ann"}),
        ("discord", {"content": "shop: held (a `<b>),` by ann", "allowed_mentions": {"parse": []}}),
    ],
)
async def test_a_chat_program_gets_only_what_it_accepts(form, body):
    assert await received(form) == body


@pytest.mark.asyncio
async def test_teams_gets_a_card():
    body = await received("teams")
    (card,) = body["attachments"]
    assert (body["type"], card["content"]["type"]) == ("message", "AdaptiveCard")
    run = {"type": "TextRun", "text": "shop: held (a <b>), by ann"}
    assert card["content"]["body"] == [{"type": "RichTextBlock", "inlines": [run]}]


async def received(form):
    got = []

    async def receive(request):
        got.append(await request.json())
        return web.Response()

    async with serving(receive) as server:
        settings = AgentSettings(notify_url=str(server.make_url("/")), notify_format=form)
        (receiver,) = notifying(settings, "shop")
        await receiver.callback(replace(HELD, text="held (a <b>)"))
    return got[0]


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("headers", "low", "high"),
    [
        ({"Retry-After": "30"}, 30, 30),
        ({"Retry-After": "in an hour"}, 3000, 3600),
        ({"Retry-After": "soon"}, 0, 0),
        ({}, 0, 0),
    ],
)
async def test_a_receiver_says_how_long_to_wait(headers, low, high):
    if headers.get("Retry-After") == "in an hour":
        headers = {"Retry-After": format_datetime(datetime.now(UTC) + timedelta(hours=1))}

    async def refuse(_):
        return web.Response(status=429, headers=headers)

    async with serving(refuse) as server:
        with pytest.raises(ReceiverError) as refused:
            await send(notify_url=str(server.make_url("/")))
    assert low <= refused.value.pause_s <= high


@pytest.mark.asyncio
@pytest.mark.parametrize("status", [302, 404, 500])
async def test_another_status_than_success_is_a_failure(status):
    async def refuse(_):
        headers = {"Location": "/elsewhere"}
        return web.Response(status=status, headers=headers, text="no\n  such hook")

    async with serving(refuse) as server:
        with pytest.raises(UnavailableError, match=f"returned status {status}: no such hook"):
            await send(notify_url=str(server.make_url("/")))


@pytest.mark.asyncio
async def test_the_address_with_its_secret_appears_in_no_error(caplog):
    url = "http://127.0.0.1:9/services/T0/s3cr3t"
    caplog.set_level(logging.DEBUG)
    with pytest.raises(UnavailableError) as failure:
        await send(notify_url=url)
    assert "s3cr3t" not in f"{failure.value}{failure.value.hint}{caplog.text}{AgentSettings()}"


@pytest.mark.parametrize(
    ("url", "text", "content"),
    [
        ("https://hooks.slack.com/services/T0", "a: &lt;b&gt; `@all`", "a: <b> @all"),
        ("https://discord.com/api/webhooks/1", "a: <b> @all", "a: `<b>` `@all`"),
        ("https://chat.example.com/hooks/slack.com", "a: <b> @all", "a: <b> @all"),
    ],
)
def test_json_is_escaped_only_for_known_chat_programs(url, text, content):
    found = _fields(AgentSettings(notify_url=url), "a", replace(HELD, text="<b> @all"))
    assert (found["text"], found["content"]) == (text, content)


@pytest.mark.parametrize(
    ("text", "sent"),
    [
        ("n1: upgraded to 2.0 (3 of 5)", "n1: upgraded to 2.0 (3 of 5)"),
        ("ask @channel or ~ops", "ask `@channel` or `~ops`"),
        ("in app/__init__.py", "in `app/__init__.py`"),
        ("[a b](https://x/y) example.org", "`[a` `b](https://x/y)` `example.org`"),
        ("` @all `", "' `@all` '"),
        ("a - b\n    - c\n1. d :tada:", "a - b\n`-` c\n`1.` d `:tada:`"),
        ("a " + "@b" * 50, "a `" + "@b" * 22 + "@`…"),
    ],
)
def test_text_stays_text_in_a_chat(text, sent):
    assert literal(text, 50) == sent


@pytest.mark.asyncio
async def test_an_endless_refusal_is_not_read_to_its_end():
    async def refuse(request):
        response = web.StreamResponse(status=500)
        await response.prepare(request)
        with suppress(ConnectionError):
            while True:
                await response.write(b"busy " * 10_000)
                await asyncio.sleep(0.01)
        return response

    async with serving(refuse) as server:
        with pytest.raises(ReceiverError, match="status 500: busy busy"):
            await send(notify_url=str(server.make_url("/")))


def test_without_a_receiver_nothing_is_looked_for():
    assert notifying(AgentSettings(), "shop") == ()
    with pytest.raises(ConfigError, match="no event 'raisen'"):
        notifying(AgentSettings(notify_events=("raisen",)), "shop")


def serving(handler):
    app = web.Application()
    app.router.add_post("/", handler)
    return TestServer(app)


@pytest.mark.asyncio
async def test_a_receiver_is_reached_through_a_proxy():
    targets = []

    async def receive(request):
        targets.append(request.raw_path)
        return web.Response()

    async with TestServer(web.Application()) as refusing, serving(receive) as proxy:
        await send(notify_url=str(refusing.make_url("/")), notify_proxy=str(proxy.make_url("/")))
        assert targets == [str(refusing.make_url("/"))]


@pytest.mark.asyncio
async def test_a_failure_names_the_setting_for_a_proxy():
    closed = f"http://127.0.0.1:{free_port()}/"
    with pytest.raises(UnavailableError, match="if this machine needs a proxy, set notify_proxy"):
        await send(notify_url=closed)
    with pytest.raises(UnavailableError, match="does not answer through notify_proxy"):
        await send(notify_url=closed, notify_proxy=closed)


@pytest.mark.asyncio
async def test_free_text_reaches_a_command_only_as_a_variable(tmp_path):
    told = tmp_path / "told"
    command = f"""sh -c 'printf "%s|" "$PEERUPGRADE_BY" "$PEERUPGRADE_TEXT" $# >{told}'"""
    (receiver,) = notifying(AgentSettings(notify_command=command), "shop")
    await receiver.callback(replace(HELD, by="-a\0", text="$(echo b); 'c"))
    assert told.read_text() == "-a\\x00|shop: $(echo b); 'c|0|"
