"""TLS, and tokens that allow only some operations."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from fake_node import FakeNode

import peerupgrade
from peerupgrade.api import guard
from peerupgrade.api.certificates import ServerCertificate
from peerupgrade.api.server import HttpServer
from peerupgrade.api.tokens import Scope, Token, read_tokens
from peerupgrade.core.messages.requests import SetHold
from tests.support.certificates import write_certificate

pytestmark = pytest.mark.asyncio

TOKENS = """# who may do what
dashboard read the-dashboard-reads
ci operate the-pipeline-operates
ann admin ann-may-do-everything
"""


@asynccontextmanager
async def serving(node, tokens=(), certificate=None, listen="127.0.0.1:0"):
    server = HttpServer(node, listen, tokens, certificate)
    try:
        yield await server.start()
    finally:
        await server.stop()


async def test_a_token_need_not_be_ascii():
    token = "schlüssel-\u6f22\u5b57"
    async with serving(FakeNode(), [Token(token.encode(), Scope.ADMIN)]) as url:
        assert await peerupgrade.Client(url, token).hold(by="ann", reason="it works")
        with pytest.raises(peerupgrade.ConfigError, match="the token is wrong"):
            await peerupgrade.Client(url, "wröng").hold(by="ann", reason="not ASCII")
        with pytest.raises(peerupgrade.ConfigError, match="cannot be sent"):
            await peerupgrade.Client(url, "a\nb").hold(by="ann", reason="two lines")


async def test_commands_trust_only_the_certificate_of_their_node(tmp_path):
    for name in ("node", "other"):
        write_certificate(tmp_path, name)
    node, other = (str(tmp_path / f"{name}.pem") for name in ("node", "other"))
    async with serving(FakeNode(), (), ServerCertificate(node, str(tmp_path / "node.key"))) as url:
        assert url.startswith("https://127.0.0.1:")
        client = peerupgrade.Client(url, certificate=node)
        assert (await client.acting()).acting == "1.0"
        for stranger in (peerupgrade.Client(url), peerupgrade.Client(url, certificate=other)):
            with pytest.raises(peerupgrade.UnavailableError, match="has no certificate that"):
                await stranger.acting()


async def test_a_renewed_certificate_is_used_without_a_restart(tmp_path):
    write_certificate(tmp_path, "node")
    path = str(tmp_path / "node.pem")
    async with serving(FakeNode(), (), ServerCertificate(path, str(tmp_path / "node.key"))) as url:
        await peerupgrade.Client(url, certificate=path).acting()
        (tmp_path / "node.pem").write_text("it is being written")
        await asyncio.to_thread(write_certificate, tmp_path, "node")
        await peerupgrade.Client(url, certificate=path).acting()


async def test_clients_need_a_certificate_if_the_node_asks_for_one(tmp_path):
    authority = write_certificate(tmp_path, "authority", is_ca=True)
    write_certificate(tmp_path, "ann", authority)
    write_certificate(tmp_path, "node")
    node = str(tmp_path / "node.pem")
    files = (node, str(tmp_path / "node.key"), str(tmp_path / "authority.pem"))
    async with serving(FakeNode(), (), ServerCertificate(*files)) as url:
        own = str(tmp_path / "ann.both")
        client = peerupgrade.Client(url, certificate=node, client_certificate=own)
        assert (await client.acting()).acting == "1.0"
        with pytest.raises(peerupgrade.UnavailableError):
            await peerupgrade.Client(url, certificate=node).acting()


async def test_unusable_files_are_named(tmp_path):
    write_certificate(tmp_path, "a")
    write_certificate(tmp_path, "b")
    for certificate, key in (("a.pem", "b.key"), ("a.pem", "none"), ("a.key", "a.key")):
        with pytest.raises(peerupgrade.ConfigError, match="certificate cannot be used") as error:
            ServerCertificate(str(tmp_path / certificate), str(tmp_path / key))
        assert key in str(error.value)


async def test_a_token_allows_what_its_scope_says(tmp_path):
    (tmp_path / "tokens").write_text(TOKENS)
    node = FakeNode()
    async with serving(node, read_tokens(str(tmp_path / "tokens"))) as url:
        dashboard, ci, ann = (
            peerupgrade.Client(url, line.split()[2]) for line in TOKENS.splitlines()[1:]
        )
        with pytest.raises(peerupgrade.ConfigError, match="the token dashboard may not do this"):
            await dashboard.hold(by="x", reason="x")
        await ci.hold(by="bob", reason="release")
        assert node.asked == [SetHold("bob (ci)", "release", 0)]
        with pytest.raises(peerupgrade.ConfigError, match="use a token with the scope admin"):
            await ci.exclude(name="n2", by="bob", reason="gone")
        await ann.exclude(name="n2", by="ann", reason="gone")


@pytest.mark.parametrize("line", ["ci operate", "ci write 0123456789abcdef", "ci read short"])
async def test_a_wrong_line_is_named_without_its_token(tmp_path, line):
    (tmp_path / "tokens").write_text(f"\n{line}\n")
    with pytest.raises(peerupgrade.ConfigError, match="line 2 of ") as error:
        read_tokens(str(tmp_path / "tokens"))
    assert "0123456789" not in str(error.value)


async def test_other_machines_cannot_ask_without_end(monkeypatch):
    monkeypatch.setattr(guard, "_REQUESTS_PER_S", 0.001)
    monkeypatch.setattr(guard, "_REQUESTS_BURST", 3)
    async with serving(FakeNode(), listen="0.0.0.0:0") as url:
        client = peerupgrade.Client(url)
        for _ in range(3):
            await client.live()
        with pytest.raises(peerupgrade.NodeError, match="too many requests"):
            await client.live()


async def test_a_real_node_serves_tls_and_its_commands_find_it(tmp_path, monkeypatch, capsys):
    from peerupgrade.cli import main

    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    write_certificate(tmp_path, "node")
    settings = peerupgrade.Settings(
        name="a",
        installed="1.0",
        state_dir=str(tmp_path / "a"),
        certificate=str(tmp_path / "node.pem"),
        certificate_key=str(tmp_path / "node.key"),
        quarantine_s=0.1,
    )
    async with peerupgrade.Node(settings) as node:
        assert (await node.serve()).startswith("https://")
        assert await asyncio.to_thread(main, ["hold", "--reason", "x"]) == 0
        assert await asyncio.to_thread(main, ["status"]) == 0
    assert "acting" in capsys.readouterr().out
