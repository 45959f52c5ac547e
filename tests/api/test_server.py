"""The HTTP server: access, errors, addresses and shutdown."""

import json
import socket

import aiohttp
import pytest
from aiohttp.test_utils import TestClient, TestServer
from fake_node import FakeNode, tokens
from http_calls import BEARER, COMMANDS, PUBLIC, QUESTIONS, asking, call

from peerupgrade.api.listener import check_listen
from peerupgrade.api.server import HttpServer, make_app
from peerupgrade.errors import ConfigError, RefusedError, UnavailableError

pytestmark = pytest.mark.asyncio

# --- who may ask ----------------------------------------------------------------------------------

LOCAL = ("/metrics", "/openapi.json", "/v1/acting", "/v1/board", "/v1/can-deploy")
# loopback, the node's token, the client's header -> status of probes, of LOCAL, and of the rest
ACCESS = [
    (True, "secret", None, (200, 200, 401)),
    (True, "secret", "Bearer wrong", (200, 200, 401)),
    (True, "secret", "Basic secret", (200, 200, 401)),
    (True, "secret", "Bearer s\u00e9cret", (200, 200, 401)),
    (True, "secret", "secret", (200, 200, 401)),
    (True, "secret", "Bearer secret", (200, 200, 200)),
    (True, "secret", "bearer secret", (200, 200, 200)),
    (True, "", None, (200, 200, 403)),
    (True, "", "Bearer ", (200, 200, 403)),
    (False, "secret", None, (200, 401, 401)),
    (False, "secret", "Bearer wrong", (200, 401, 401)),
    (False, "secret", "Bearer secret", (200, 200, 200)),
    (False, "", "Bearer ", (200, 403, 403)),
]


@pytest.mark.parametrize(("loopback", "token", "header", "expected"), ACCESS)
async def test_every_route_asks_for_the_token_where_it_is_needed(loopback, token, header, expected):
    node = FakeNode()
    probe, question, command = expected
    headers = {} if header is None else {"Authorization": header}
    wanted = [("GET", path, None, probe) for path in PUBLIC]
    wanted += [
        ("GET", path, None, question if path.startswith(LOCAL) else command) for path in QUESTIONS
    ]
    # With the token, this request gets as far as finding that the node has no such collection.
    answers = {"/v1/data/rehearse": 404} if command == 200 else {}
    wanted += [("POST", path, body, answers.get(path, command)) for path, body in COMMANDS.items()]
    wanted.append(("GET", "/v1/output", None, command))  # a program may print anything
    wanted.append(("GET", "/v1/data/parked?collection=notes&key=monday", None, command))
    async with asking(node, token=token, loopback=loopback) as client:
        found = []
        for method, path, body, _ in wanted:
            async with client.request(method, path, json=body, headers=headers) as response:
                found.append((method, path, body, response.status))
                assert ("WWW-Authenticate" in response.headers) == (response.status == 401)
                if response.status >= 400:
                    assert set(await response.json()) == {"error", "hint", "rule"}
    assert found == wanted
    assert bool(node.asked) == (command == 200)


async def test_all_routes_are_in_the_table_above():
    app = make_app(FakeNode(), [], True)
    paths = {resource.canonical.replace("{topic}", "store") for resource in app.router.resources()}
    # These have tests of their own.
    paths -= {
        "/v1/data/parked",
        "/v1/output",
        "/v1/upgrade/picture",
        *("/", "/ui/", "/guide/"),
    }
    assert paths == {*PUBLIC, *(path.partition("?")[0] for path in QUESTIONS), *COMMANDS}


async def test_the_root_leads_to_the_page():
    async with asking(FakeNode()) as client, client.get("/", allow_redirects=False) as response:
        assert (response.status, response.headers["Location"]) == (302, "ui")


async def test_without_a_token_the_answer_has_a_hint():
    async with asking(FakeNode(), token="") as client:
        status, answer = await call(client, "/v1/resign", body={})
    assert status == 403
    assert "PEERUPGRADE_TOKEN" in answer["hint"]
    assert "--token-file" in answer["hint"]


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1", 200),
        ("127.0.0.1:99", 200),
        ("localhost:99", 200),
        ("LOCALHOST", 200),
        ("[::1]:99", 200),
        ("evil.example", 403),
        ("evil.example:80", 403),
        ("127.0.0.1.evil.example", 403),
        ("localhost@evil.example", 403),
        ("10.0.0.1", 403),
        ("[::1", 403),
        ("", 403),
    ],
)
async def test_a_rebound_name_reaches_nothing_on_loopback(host, expected):
    async with asking(FakeNode()) as client:
        for path in ("/v1/acting", "/livez"):
            status, _ = await call(client, path, headers={"Host": host})
            assert status == expected


async def test_a_proxy_may_have_any_name_with_a_token():
    async with asking(FakeNode()) as client:
        for name in ("evil.example", "127.0.0.1"):
            wrong = {"Authorization": "Bearer wrong", "Host": name}
            expected = 200 if name == "127.0.0.1" else 403
            assert (await call(client, "/v1/acting", headers=wrong))[0] == expected
        status, _ = await call(client, "/v1/node", headers={**BEARER, "Host": "evil.example"})
    assert status == 200


async def test_beyond_loopback_any_name_is_right():
    async with asking(FakeNode(), loopback=False) as client:
        status, _ = await call(client, "/v1/node", headers={**BEARER, "Host": "n1.example"})
    assert status == 200


@pytest.mark.parametrize(
    ("origin", "expected"),
    [
        ("http://127.0.0.1:99", 200),
        ("http://127.0.0.1:98", 403),
        ("https://evil.example", 403),
        ("null", 403),
        ("", 403),
    ],
)
@pytest.mark.parametrize("loopback", [True, False])
async def test_a_foreign_page_commands_nothing_even_with_the_token(origin, expected, loopback):
    node = FakeNode()
    headers = {**BEARER, "Host": "127.0.0.1:99", "Origin": origin}
    async with asking(node, loopback=loopback) as client:
        status, _ = await call(client, "/v1/resign", body={}, headers=headers)
    assert status == expected
    assert bool(node.asked) == (expected == 200)


# --- errors ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("path", "body", "named"),
    [
        ("/v1/hold", '{"by": "ann"}', "reason"),
        ("/v1/hold", '{"by": "", "reason": "x"}', "by"),
        ("/v1/hold", '{"by": "ann", "reason": 1}', "reason"),
        ("/v1/hold", '{"by": "ann", "reason": "x\\u001b[2J"}', "reason"),
        ("/v1/hold", '{"by": "ann", "reason": "x", "for_s": 0}', "for_s"),
        ("/v1/hold", '{"by": "ann", "reason": "x", "for_s": "2h"}', "for_s"),
        ("/v1/hold", '{"by": "ann", "reason": "x", "for_s": NaN}', "JSON"),
        ("/v1/hold", '{"by": "ann", "reason": "x", "until": 5}', "until"),
        ("/v1/hold", '["by", "reason"]', "object"),
        ("/v1/hold", '{"by": "ann"', "JSON"),
        ("/v1/hold", "by=ann&reason=x", "JSON"),
        ("/v1/hold", b'{"by": "\xff", "reason": "x"}', "JSON"),
        ("/v1/hold", "", "by"),
        (
            "/v1/exclude",
            '{"name": "n2", "by": "a", "reason": "x", "confirm_stopped": 1}',
            "confirm",
        ),
        ("/v1/slot/take", '{"name": "n2", "by": "a", "budget": 0}', "budget"),
        ("/v1/slot/return", '{"name": "n2", "by": "a", "outcome": "lost"}', "outcome"),
        ("/v1/away", '{"away": "yes"}', "away"),
        ("/v1/data/resolve", '{"collection": "c", "action": "burn", "by": "a"}', "action"),
        ("/v1/resign", '{"now": true}', "now"),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"canary": "1"}}', "$.strategy.canary"),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"soak_s": -1}}', "$.strategy.soak_s"),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"one_zone": 1}}', "one_zone"),
        (
            "/v1/upgrade/change",
            '{"by": "a", "strategy": {"windows": [["sun"]]}}',
            "$.strategy.windows",
        ),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"windows": "sun"}}', "windows"),
        (
            "/v1/upgrade/change",
            f'{{"by": "a", "strategy": {{"windows": ["{"sun," * 30}sun 00:00-24:00"]}}}}',
            "the window",
        ),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"on_unhealthy": []}}', "on_unhealthy"),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"budget": 2.5}}', "$.strategy.budget"),
        ("/v1/upgrade/change", '{"by": "a", "bugdet": 2}', "bugdet"),
        ("/v1/upgrade/change", '{"strategy": {"canary": 1}}', "by"),
        ("/v1/upgrade/change", '{"by": "a", "strategy": {"bugdet": 2}}', "bugdet"),
        ("/v1/upgrade/plan", '{"version": "2.0", "strategy": {"canary": 1001}}', "canary"),
        ("/v1/upgrade/plan", '{"version": "2.0", "by": "a"}', "by"),
        ("/v1/upgrade/start", "[1]", "object"),
        ("/v1/upgrade/start", "{", "JSON"),
    ],
)
async def test_a_wrong_body_is_refused_by_the_name_of_its_field(path, body, named):
    node = FakeNode()
    async with asking(node) as client, client.post(path, data=body, headers=BEARER) as response:
        assert response.status in (400, 422)
        assert named in (await response.json())["error"]
    assert node.asked == []


@pytest.mark.parametrize(
    ("query", "named"),
    [
        ("history?count=many", "count"),
        ("history?count=-1", "count"),
        ("history?count=10001", "count"),
        ("acting?wait=x", "wait"),
        ("acting?wait=1&timeout_s=nan", "timeout_s"),
        ("acting?wait=1&timeout_s=301", "timeout_s"),
        ("history?count=1&count=2", "count"),
        ("history?cuont=1", "cuont"),
    ],
)
async def test_a_wrong_query_is_refused_by_the_name_of_its_parameter(query, named):
    async with asking(FakeNode()) as client:
        status, answer = await call(client, f"/v1/{query}")
    assert status == 400
    assert f"$.{named}" in answer["error"] or f"`{named}`" in answer["error"]


async def test_a_body_has_a_limit():
    node = FakeNode()
    async with asking(node) as client:
        status, _ = await call(client, "/v1/hold", body={"by": "a", "reason": "x" * 70_000})
        assert status == 413
        # Within the limit it is the field that is too long.
        status, answer = await call(client, "/v1/hold", body={"by": "a", "reason": "x" * 60_000})
    assert status == 400
    assert "`reason` is too long: it may have 500 characters" in answer["error"]
    assert node.asked == []


async def test_an_empty_text_is_named():
    """Scripts pass on variables that are not set."""
    async with asking(FakeNode()) as client:
        for path, body in (
            ("/v1/upgrade/start", {"by": "ann", "version": ""}),
            ("/v1/can-deploy?version=", None),
        ):
            status, answer = await call(client, path, body=body)
            assert (status, answer["error"]) == (400, "`version` is empty")


async def test_unknown_paths_and_methods_are_json_too():
    async with asking(FakeNode()) as client:
        assert (await call(client, "/v1/nothing"))[0] == 404
        assert (await call(client, "/v1/hold"))[0] == 405
        assert (await call(client, "/v1/node", body={}))[0] == 405


async def test_a_refusal_carries_its_rule_and_hint():
    node = FakeNode()
    node.error = RefusedError(
        "node 'n2' operates through outages and may still be running",
        rule="may_be_alive",
        hint="make sure that its process is stopped, then add --confirm-stopped",
    )
    async with asking(node) as client:
        status, answer = await call(client, "/v1/exclude", body=COMMANDS["/v1/exclude"])
    assert status == 409
    assert answer == {
        "error": "node 'n2' operates through outages and may still be running",
        "hint": "make sure that its process is stopped, then add --confirm-stopped",
        "rule": "may_be_alive",
    }


async def test_an_unknown_member_is_not_found():
    async with asking(FakeNode()) as client:
        body = {**COMMANDS["/v1/exclude"], "name": "n9"}
        status, answer = await call(client, "/v1/exclude", body=body)
    assert status == 404
    assert "'n9'" in answer["error"]


async def test_a_store_that_does_not_answer_is_a_503():
    node = FakeNode()
    node.error = UnavailableError("the store does not answer", hint="start it")
    async with asking(node) as client:
        status, answer = await call(client, "/v1/history")
    assert status == 503
    assert answer == {"error": "the store does not answer", "hint": "start it", "rule": ""}


async def test_an_internal_error_is_logged_and_not_revealed(caplog):
    node = FakeNode()
    node.error = ValueError("redis://:password@store")
    async with asking(node) as client:
        status, answer = await call(client, "/v1/doctor")
    assert status == 500
    assert "password" not in json.dumps(answer)
    assert "/v1/doctor failed" in caplog.text


# --- the server -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("listen", "base"),
    [
        ("127.0.0.1:0", "http://127.0.0.1:"),
        ("localhost:0", "http://localhost:"),
        ("0.0.0.0:0", "http://127.0.0.1:"),
        ("[::]:0", "http://127.0.0.1:"),
    ],
)
async def test_the_server_tells_the_address_that_it_really_has(listen, base):
    server = HttpServer(FakeNode(), listen, tokens("secret"))
    url = await server.start()
    try:
        assert url.startswith(base)
        assert not url.endswith(":0")
        async with aiohttp.ClientSession(url) as client:
            status, _ = await call(client, "/v1/node", headers=BEARER)
            assert status == 200
            # Whether it is on loopback is told from where it listens.
            status, _ = await call(client, "/v1/acting", headers={})
            assert status == (401 if listen.startswith(("0.", "[::]")) else 200)
    finally:
        await server.stop()


@pytest.mark.parametrize("has_ipv6", [True, False])
async def test_the_wildcard_of_ipv6_includes_ipv4_and_is_ipv4_without_ipv6(has_ipv6, monkeypatch):
    if not has_ipv6:
        monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: False)
    elif not socket.has_dualstack_ipv6():
        pytest.skip("this machine has no IPv6")
    await check_listen("[::]:0")
    server = HttpServer(FakeNode(), "[::]:0", tokens("secret"))
    port = (await server.start()).rpartition(":")[2]
    try:
        for host in ("127.0.0.1", "[::1]") if has_ipv6 else ("127.0.0.1",):
            async with aiohttp.ClientSession(f"http://{host}:{port}") as client:
                status, _ = await call(client, "/v1/node", headers=BEARER)
                assert (host, status) == (host, 200)
        with pytest.raises(ConfigError, match="the port is in use"):
            await check_listen(f"[::]:{port}")
    finally:
        await server.stop()


async def test_a_port_in_use_is_one_sentence():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        listen = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(ConfigError, match="the port is in use") as caught:
            await HttpServer(FakeNode(), listen, tokens("")).start()
    assert listen in str(caught.value)
    assert "\n" not in str(caught.value)


async def test_an_address_of_another_machine_is_one_sentence():
    with pytest.raises(ConfigError, match=r"cannot listen on 192\.0\.2\.1:0: "):
        await HttpServer(FakeNode(), "192.0.2.1:0", tokens("secret")).start()


@pytest.mark.parametrize("depth", [100, 900, 2_000, 20_000])
async def test_json_that_is_nested_deeply_is_refused_by_every_command(depth):
    nested = "[" * depth + "]" * depth
    async with asking(FakeNode()) as client:
        for path in COMMANDS:
            for name in ("version", "by", "skip", "budget", "nonsense"):
                body = f'{{"{name}": {nested}}}'
                async with client.post(path, data=body, headers=BEARER) as response:
                    assert (path, name, response.status) == (path, name, 400)


async def test_the_guide_is_public_and_loads_nothing():
    app = make_app(FakeNode(), tokens("secret"), loopback=False)
    async with TestClient(TestServer(app)) as browser:
        for path, link in (
            ("/guide", 'href="guide/store"'),
            ("/guide/store", 'href="concepts#raises"'),
        ):
            response = await browser.get(path)
            assert (response.status, response.content_type) == (200, "text/html")
            assert link in await response.text()
            assert "default-src 'none'" in response.headers["Content-Security-Policy"]
        response = await browser.get("/guide/no%20such%20page")
        assert response.status == 404
        assert (await response.json())["hint"] == "list them: peerupgrade guide"
