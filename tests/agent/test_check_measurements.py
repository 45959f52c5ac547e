"""The checks in the settings, against real listeners and programs, and a real Prometheus."""

import asyncio
import contextlib
import json
import shutil

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.agent.probes.check_measurements import upgrade_checks
from peerupgrade.core.model.checks import Check, Sample
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.upgrade_checks import UpgradeChecks
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


@pytest.fixture
def checks(tmp_path):
    """Register the checks in a TOML text."""

    def register(text):
        path = tmp_path / "node.toml"
        path.write_text(text)
        made = UpgradeChecks()
        for check, measure in upgrade_checks(read_configuration({}, str(path)).agent):
            made.register(check, measure)
        return made

    return register


async def test_a_command_prints_the_number(checks):
    made = checks("""
[[checks]]
name = "length"
command = "printf '%s' 0.25"
at_most = 0.5
samples = 3
interval_s = 1

[[checks]]
name = "broken"
command = "echo many"
at_least = 1
""")
    assert made.all[0] == Check(name="length", at_most=0.5, samples=3, interval_s=1.0)
    found = await made.measure("a", ("b",))
    assert found["length"] == Sample(0.25)
    assert found["broken"] == Sample(error="it printed 'many' instead of a number")


async def test_a_timeout_of_the_check_itself_is_reported_as_its_error():
    async def queries(_node):
        raise TimeoutError("the database took 0.2 s")

    made = UpgradeChecks()
    made.register(Check(name="latency", at_most=1.0), queries)
    assert await made.measure("a", ()) == {"latency": Sample(error="the database took 0.2 s")}


@contextlib.asynccontextmanager
async def listening(**answers):
    async def answer(request):
        return web.Response(**answers[request.match_info["name"]])

    app = web.Application()
    app.router.add_get("/{name}", answer)
    async with TestServer(app) as server:
        yield str(server.make_url("/"))


async def test_the_share_of_successful_requests_is_compared_with_other_nodes(checks):
    async with listening(a={"status": 503}, b={"status": 200}, c={"status": 503}) as url:
        made = checks(f"""
[[checks]]
name = "answers"
url = "{url}{{node}}"
at_most_times = 2
""")
        assert await made.measure("a", ("b", "c")) == {"answers": Sample(0.0, 0.5)}
        assert await made.measure("b", ()) == {"answers": Sample(1.0)}


@pytest.mark.skipif(shutil.which("prometheus") is None, reason="apt install prometheus")
async def test_a_query_is_answered_by_a_real_prometheus(checks, tmp_path):
    metrics = 'errors{node="a"} 0.25\nerrors{node="b"} 0.5\n'
    async with listening(metrics={"text": metrics}) as url:
        job = {"job_name": "web", "static_configs": [{"targets": [url[7:-1]]}]}
        config = {"global": {"scrape_interval": "200ms"}, "scrape_configs": [job]}
        (tmp_path / "prometheus.yml").write_text(json.dumps(config))
        port = free_port()
        process = await asyncio.create_subprocess_exec(
            "prometheus",
            f"--config.file={tmp_path / 'prometheus.yml'}",
            f"--storage.tsdb.path={tmp_path / 'data'}",
            f"--web.listen-address=127.0.0.1:{port}",
            stderr=asyncio.subprocess.DEVNULL,
        )
        table = f'[[checks]]\nprometheus = "http://127.0.0.1:{port}"\nat_most = 1\n'
        made = checks(f"""
{table}name = "errors"
query = 'errors{{node="{{node}}"}}'
{table}name = "two"
query = 'errors'
{table}name = "scalar"
query = 'scalar(sum(errors))'
{table}name = "none"
query = 'nothing'
{table}name = "wrong"
query = 'sum('
""")
        try:
            found = await eventually(lambda: all_measured(made), timeout_s=60)
        finally:
            process.terminate()
            await process.wait()
    assert found["errors"] == Sample(0.25)
    assert found["scalar"] == Sample(0.75)
    assert "the query has 2 values: combine them" in found["two"].error
    assert "the query has 0 values: there is no data yet" in found["none"].error
    assert "status 400" in found["wrong"].error
    assert "does not answer" in (await made.measure("a", ()))["errors"].error


async def all_measured(made):
    found = await made.measure("a", ())
    # The first scrape may have arrived between two queries, so they are all asked once more.
    return await made.measure("a", ()) if found["errors"].value is not None else None


@pytest.mark.parametrize(
    ("table", "problem"),
    [
        ("at_most = 1", "has 0 things to measure: give query, url or command"),
        ('at_most = 1\nurl = "http://x"\ncommand = "y"', "has 2 things to measure"),
        ('at_most = 1\nquery = "up"', "only one of query and prometheus"),
        ('command = "y"', "has no bound"),
        ('at_most_times = 2\ncommand = "y"', "measures all nodes alike: use {node} in it"),
        ('command = "y"\nat_mots = 1', "unknown field `at_mots`"),
        ('command = "y"\nat_most = "1"', "Expected `float | null`, got `str`"),
    ],
)
async def test_a_check_that_contradicts_itself_is_refused(checks, table, problem):
    with pytest.raises(ConfigError) as refused:
        checks(f'[[checks]]\nname = "errors"\n{table}')
    assert problem in str(refused.value)


async def test_names_are_unique(checks):
    table = '[[checks]]\nname = "errors"\ncommand = "y"\nat_most = 1\n'
    with pytest.raises(ConfigError, match="two checks named 'errors'"):
        checks(table * 2)
