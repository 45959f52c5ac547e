"""Files, answers and output that are too large are refused by name, or only partly kept."""

import asyncio
import os
import shlex
import sys
from contextlib import closing, suppress

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from peerupgrade.agent.commands.command_output import OUTPUT_BYTES_MAX, CommandOutput
from peerupgrade.agent.commands.command_runs import StepPrograms, ask_program
from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.agent.output.output_log import OUTPUT_LOG
from peerupgrade.agent.probes.health_probes import fetch
from peerupgrade.api.certificates import ServerCertificate, client_context
from peerupgrade.api.client import Client
from peerupgrade.api.server import _signed
from peerupgrade.api.structs.base import TEXT_MAX, Author
from peerupgrade.api.tokens import read_tokens
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError, UnavailableError

READERS = {
    "settings": lambda path: read_configuration({}, path),
    "token_file": lambda path: read_configuration({"token_file": path}, None),
    "tokens": read_tokens,
    "certificate": lambda path: ServerCertificate(path, path),
    "client certificate": lambda path: client_context("", path),
}


@pytest.mark.parametrize("kind", READERS)
def test_an_endless_file_is_refused_by_name(kind):
    with pytest.raises(ConfigError, match="more than 4,194,304 bytes") as refused:
        READERS[kind]("/dev/zero")
    assert "/dev/zero" in str(refused.value)


def test_a_file_may_have_exactly_the_limit(tmp_path):
    (tmp_path / "file").write_bytes(b"12345")
    assert bounded.file_bytes(tmp_path / "file", 5) == b"12345"
    with pytest.raises(bounded.TooLargeError):
        bounded.file_bytes(tmp_path / "file", 4)


@pytest.mark.parametrize(
    "text",
    [
        "name = " + "[" * 5000 + "]" * 5000,
        "name = " + "[" * 200 + "]" * 200,
        "labels = " + "{a = " * 5000 + "1" + "}" * 5000,
        "labels" + ".a" * 500_000 + " = 1",
        "[labels" + '."a"' * 500_000 + "]",
    ],
    ids=range(5),
)
def test_deeply_nested_settings_are_refused_by_name(tmp_path, text):
    (tmp_path / "deep.toml").write_text(text)
    with pytest.raises(ConfigError, match=r"deep\.toml: it is nested more than 100 levels deep"):
        read_configuration({}, str(tmp_path / "deep.toml"))


@pytest.mark.asyncio
async def test_too_much_output_keeps_its_end_and_its_order():
    with closing(CommandOutput()) as output:
        for _ in range(OUTPUT_BYTES_MAX // 4096 + 1):
            os.write(output.to, b"x" * 4096)
            output.tail()  # which empties the pipe
        os.write(output.to, b"\nbefore\nafter\n")
        assert output.take_new().endswith(b"because there was too much)\nbefore\nafter\n")
        assert output.tail() == "before\nafter"


TALKER = shlex.join(
    [sys.executable, "-uc", "print(('x' * 999 + '\\n') * 20_000)\nprint('the end')"]
)


@pytest.mark.asyncio
async def test_a_probe_and_a_step_may_print_any_amount():
    assert (await ask_program("health_command", TALKER, timeout_s=30)).endswith("\nthe end")
    ran = await StepPrograms().run("install_command", TALKER, timeout_s=30, variables={})
    assert (ran.status, ran.output[-8:]) == (0, "\nthe end")
    assert OUTPUT_LOG.newer(0, 1)[0].text == "the end"


@pytest.mark.asyncio
async def test_an_endless_answer_of_a_command_is_refused_by_name():
    with pytest.raises(ConfigError, match="version_command printed more than 1,048,576"):
        await ask_program("version_command", "yes", timeout_s=30, answer="the version")


def serving(handler):
    app = web.Application()
    app.router.add_get("/{path:.*}", handler)
    return TestServer(app)


@pytest.mark.asyncio
async def test_an_endless_response_to_a_client_is_refused():
    async def answer(request):
        response = web.StreamResponse()
        await response.prepare(request)
        with suppress(ConnectionError):
            while True:
                await response.write(bytes(bounded.MIB))
                await asyncio.sleep(0)
        return response

    async with serving(answer) as server:
        with pytest.raises(UnavailableError, match="more than 67,108,864 bytes"):
            await Client(str(server.make_url("/"))).live()


@pytest.mark.asyncio
async def test_lines_may_span_parts_but_not_exceed_the_limit():
    async def parts():
        for part in (b"a\nb", b"c\n\nddd", b"dd"):
            yield part

    lines = bounded.lines(parts(), 4)
    assert [await anext(lines) for _ in range(3)] == [b"a", b"bc", b""]
    with pytest.raises(bounded.TooLargeError):
        await anext(lines)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("body", "said"),
    [('{"error": "unclosed parenthesis"}', "400: unclosed parenthesis$"), ("[" * 99_999, "400$")],
    ids=["Prometheus", "nested"],
)
async def test_a_refused_query_shows_the_explanation_of_the_server(body, said):
    async def refuse(_request):
        return web.Response(status=400, text=body)

    async with serving(refuse) as server:
        with pytest.raises(UnavailableError, match=said):
            await fetch(str(server.make_url("/")), query="sum(")


def test_a_long_author_leaves_room_for_the_name_of_the_token():
    by = _signed(Author(by="a" * TEXT_MAX), "pipeline").by
    assert (len(by), by[-12:]) == (TEXT_MAX, "a (pipeline)")
