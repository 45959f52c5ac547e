"""A live node against its own OpenAPI document, with generated requests."""

import asyncio
import json
import subprocess
import sys
from asyncio.subprocess import PIPE, STDOUT
from pathlib import Path

import pytest

import peerupgrade
from peerupgrade.api.openapi import document

pytest.importorskip("schemathesis")
CONFIG = Path(__file__).with_name("schemathesis.toml")


# The phase "coverage" tries every boundary of every field: thousands of requests.
@pytest.mark.parametrize(
    "phases", ["examples,fuzzing", pytest.param("coverage", marks=pytest.mark.trial)]
)
@pytest.mark.asyncio
async def test_the_node_does_what_its_document_says(tmp_path, phases):
    settings = peerupgrade.Settings(
        name="a",
        installed="2.0",
        lowest_supported="1.0",
        cluster="generated",
        state_dir=str(tmp_path),
        quarantine_s=0.1,
        gossip="127.0.0.1:0",
        token="secret",
    )
    async with peerupgrade.Node(settings) as node:
        url = await node.serve()
        command = [str(Path(sys.executable).with_name("schemathesis")), "--config-file", CONFIG]
        command += ["run", f"{url}/openapi.json", "-H", "Authorization: Bearer secret"]
        command += ["--phases", phases]
        # This operation comes last: with the most partitions, every later request takes seconds.
        for which in ("--exclude-path", "--include-path"):
            run = await asyncio.create_subprocess_exec(
                *command, which, "/v1/data/partitions", stdout=PIPE, stderr=STDOUT, cwd=tmp_path
            )
            output, _ = await run.communicate()
            assert node.status().acting is not None, "it formed no cluster, so 503 proves nothing"
            assert run.returncode == 0, output.decode()


def test_the_document_describes_every_field_of_a_response():
    schemas = document()["components"]["schemas"]
    assert "budget" in schemas["StrategyOptions"]["properties"]
    assert schemas["Blocker"]["required"] == list(schemas["Blocker"]["properties"])
    assert schemas["SetHold"]["required"] == ["by", "reason"]
    assert "Authorization" not in json.dumps(schemas)


def test_without_docstrings_only_descriptions_are_missing():
    def undescribed(part):
        return {name: value for name, value in part.items() if name != "description"}

    program = "import json, peerupgrade.api.openapi as api; print(json.dumps(api.document()))"
    stripped = subprocess.check_output([sys.executable, "-OO", "-c", program])
    expected = json.loads(json.dumps(document()), object_hook=undescribed)
    assert json.loads(stripped, object_hook=undescribed) == expected
