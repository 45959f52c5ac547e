"""The plan, the environment and the proxy of an upgrade test."""

import gzip
import subprocess
from itertools import pairwise
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from yarl import URL

from peerupgrade.errors import ConfigError
from peerupgrade.testing.upgradetest.answers import changed_places, facts_of
from peerupgrade.testing.upgradetest.database.column_types import holds
from peerupgrade.testing.upgradetest.environment import filled, inherited
from peerupgrade.testing.upgradetest.plan import read_plan
from peerupgrade.testing.upgradetest.processes import Process, failing_at_any_line
from peerupgrade.testing.upgradetest.proxy import serving_proxy
from tests.guide.blocks import blocks
from tests.support.programs import program


def test_options_override_the_file_and_a_misspelt_key_is_named(tmp_path):
    file = tmp_path / "pyproject.toml"
    text = "[project]\n[tool.peerupgrade.test-upgrade]\nrun = 'a'\ncheck = 'b'\nenv = {A = '1'}\n"
    file.write_text(text, "utf-8-sig")
    plan = read_plan(file, {"from": "main", "run": "c", "check": None, "env": {"B": "2"}})
    assert (plan.old, plan.run, plan.check, plan.env) == ("main", "c", "b", {"A": "1", "B": "2"})
    with pytest.raises(ConfigError, match="--from is missing"):
        read_plan(file, {})
    file.write_text(text + "prepar = 'x'")
    with pytest.raises(ConfigError, match=r"unknown field `prepar`.*prepare"):
        read_plan(file, {})


def test_the_workflow_of_the_guide_is_valid(tmp_path):
    (workflow,) = [block.text for block in blocks("testing") if block.language == "yaml"]
    (tmp_path / "yaml").write_text(workflow)
    subprocess.run([program("actionlint"), tmp_path / "yaml"], check=True)


def test_no_store_of_the_caller_gets_through(monkeypatch):
    for name in ("PEERUPGRADE_STORE_FILE", "PEERUPGRADE_LOCK_SERVERS", "REDIS_HOST", "REDIS_URL"):
        monkeypatch.setenv(name, "production.invalid")
    monkeypatch.setenv("BROKER", "rediss://production.invalid/3?ssl=1")
    variables = inherited("redis://default:pw@127.0.0.1:7000/0")
    assert "production.invalid" not in str(variables)
    assert variables["BROKER"] == "redis://default:pw@127.0.0.1:7000/3"


def test_only_placeholders_are_replaced():
    assert (
        filled("awk '{print}' ${data} {data}/x", {"data": "a b"}) == "awk '{print}' ${data} 'a b'/x"
    )


@pytest.mark.parametrize("table", [".test_upgrade", ".upgrade-test", ""])
def test_a_misspelt_table_is_refused(tmp_path, table):
    (tmp_path / "toml").write_text(f"[tool.peerupgrade{table}]\nprepare = 'a'")
    with pytest.raises(ConfigError, match="is unknown"):
        read_plan(tmp_path / "toml", {"from": "main", "run": "a", "check": "b"})


@pytest.mark.parametrize(
    ("command", "printed"),
    [
        ("false\necho a", None),
        ("false && true\necho a", None),
        ("for n in 1; do\nfalse\necho a\ndone", None),
        ("\n# it's fine\nfalse ||\necho a \\\n b\n", "a b\n"),
        ("cat <<END\na\nEND\necho 'b\nc'", "a\nb\nc\n"),
        ("set +e\nfalse\necho $?", "1\n"),
    ],
)
def test_every_line_of_a_command_counts(command, printed):
    script = failing_at_any_line(command)
    done = subprocess.run(script, shell=True, capture_output=True, text=True, check=False)
    assert (None if done.returncode else done.stdout) == printed


@pytest.mark.parametrize(
    ("before", "after", "places"),
    [
        (['[{"price": 5}]'], ['[{"price": 0}]'], ["price"]),
        (['[{"price": 5}]'], ['[{"price": 1}, {"price": 5.0, "new": 1}]'], []),
        (['{"at": "2030-01-01T10:00:00Z"}'], ['{"at": "2030-01-01T10:01:00Z"}'], []),
        (['{"uptime": 3}'] * 2, ['{"uptime": 9}', '{"uptime": 10}'], []),
        (["<p>just now</p>"], ["<p>1 minute ago</p>"], []),
        (["<td>5<td>a", "<td>5<td>b"], ["<td>5<td>c", "<td>5<td>d"], []),
        (["<td>5<td>a", "<td>5<td>b"], ["<td>0<td>c", "<td>0<td>d"], ["<td>"]),
    ],
)
def test_answers_that_differ_anyway_are_no_finding(before, after, places):
    answers = ([facts_of(200, text) for text in texts] for texts in (before, after))
    assert changed_places(*answers) == places


@pytest.mark.parametrize(
    ("text", "errors"),
    [
        ('Traceback (most recent call last):\n  File "a"\n    b\na.b.Gone: 7\n', {"Gone"}),
        ('{"error": "Traceback (most recent call last):\\n ..."}', {"Exception"}),
        ("TypeError: a is undefined\n    at job (/app.js:3:1)\n", {"TypeError"}),
        ("http: panic serving: nil\ngoroutine 7 [running]:\n", {"panic"}),
        ("Error: wrong password\nGET /login 401\n", set()),
    ],
)
def test_tracebacks_are_told_apart_by_their_error(tmp_path, text, errors):
    (tmp_path / "log").write_text(text)
    assert Process("the server", tmp_path / "log").tracebacks() == errors


async def echo(request):
    if request.path == "/drop":
        request.transport.close()
    if request.path == "/socket":
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_str((await socket.receive_str()).upper())
        return socket
    body = await request.content.read()
    text = f"{request.host} {request.raw_path} {len(body)} {len(request.cookies)}"
    headers = [("Set-Cookie", "a=1"), ("Set-Cookie", "b=2"), ("Content-Encoding", "gzip")]
    return web.Response(status=302, body=gzip.compress(text.encode()), headers=headers)


@pytest.mark.asyncio
async def test_the_proxy_alternates_and_changes_nothing():
    async with (
        RawTestServer(echo) as far,
        serving_proxy() as proxy,
        aiohttp.ClientSession() as client,
    ):
        old, new = (
            SimpleNamespace(address=f"127.0.0.1:{far.port}", printed=0, name=name) for name in "on"
        )
        seen = proxy.route([old, new])
        for number in (1, 22):
            url = URL(f"{proxy.url}/a%2Fb/{number}?q=%20", encoded=True)
            async with client.post(url, data=b"x" * 900_000, expect100=True) as answer:
                assert await answer.text() == f"{url.authority} {url.raw_path_qs} 900000 0"
                assert answer.headers.getall("Set-Cookie") == ["a=1", "b=2"]
        async with client.ws_connect(f"{proxy.url}/socket") as socket:
            await socket.send_str("tea")
            assert await socket.receive_str() == "TEA"
        async with client.get(f"{proxy.url}/drop") as answer:
            assert answer.status == 502
    assert [(one.server, one.status) for one in seen] == [
        (old, 302),
        (new, 302),
        (old, 101),
        (new, 502),
    ]
    assert seen[0].kind == seen[1].kind


@pytest.mark.parametrize(
    ("options", "missing"),
    [
        ({"prepare": "a", "worker": "b"}, "run"),
        ({"prepare": "a", "check": "b"}, "run"),
        ({"check": "a", "run": " "}, "run"),
        ({}, "prepare"),
    ],
)
def test_a_plan_names_the_command_that_it_lacks(tmp_path, options, missing):
    with pytest.raises(ConfigError, match=f"--{missing} is missing"):
        read_plan(tmp_path / "absent.toml", {"from": "main"} | options)


@pytest.mark.parametrize(
    "growing",
    [
        ("TINYINT", "SMALLINT", "MEDIUMINT", "INT", "BIGINT", "DECIMAL(19)", "NUMERIC"),
        ("INT UNSIGNED", "BIGINT"),
        ("NUMERIC(5, 2)", "NUMERIC(6, 3)", "NUMERIC(7, 3)"),
        ("REAL", "DOUBLE PRECISION"),
        (
            "CHAR(9)",
            "TINYTEXT COLLATE latin1_bin",
            "VARCHAR(256)",
            "TEXT",
            "MEDIUMTEXT",
            "LONGTEXT",
        ),
        ("VARBINARY(9)", "BLOB", "LONGBLOB"),
        ("INT[]", "BIGINT[]"),
    ],
)
def test_a_type_can_replace_a_smaller_one_but_not_a_larger_one(growing):
    for small, large in pairwise(growing):
        assert holds(large, small)
        assert not holds(small, large)


@pytest.mark.parametrize(
    ("one", "other", "are_alike"),
    [
        ("BOOL", "BOOLEAN", True),
        ("DATETIME(6)", "TIMESTAMP WITHOUT TIME ZONE", True),
        ("", "INT", True),
        ("INT", "INT UNSIGNED", False),
        ("INT", "INT[]", False),
        ("NUMERIC(5, 2)", "NUMERIC(5, 3)", False),
        ("TEXT", "BLOB", False),
    ],
)
def test_types_that_replace_each_other_both_ways_or_not_at_all(one, other, are_alike):
    assert holds(one, other) == holds(other, one) == are_alike
