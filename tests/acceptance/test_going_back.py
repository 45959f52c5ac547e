"""Real nodes go back with `rollback VERSION`, whoever deploys, and follow its advice literally."""

import asyncio
import json
import re
import subprocess
import sys

import pytest

from peerupgrade.errors import ExitCode, RefusedError
from tests.runtime.collections.conftest import register_1, register_2

pytestmark = pytest.mark.asyncio

CONTAINER = {"ephemeral": True, "on_stop": "leave", "bake_s": 0, "lowest_supported": "1.0"}


async def serves(walk, name, installed, register=None, **changes):
    node = await walk.start(name, installed, register, **changes)
    await node.wait_operating()
    return node


@pytest.fixture
def ask(walk):
    """Run a command with --store, because containers answer none."""

    async def run(words):
        target = "--store", walk.server.url, "--cluster", walk.name
        argv = [sys.executable, "-m", "peerupgrade", *words.split(), *target]
        ran = await asyncio.to_thread(subprocess.run, argv, capture_output=True, text=True)
        return ran.returncode, ran.stdout, " ".join(f"{ran.stdout} {ran.stderr}".split())

    return run


async def test_why_names_the_way_back_while_a_newer_container_serves(walk, ask):
    new = await serves(walk, "new", "2.0", **CONTAINER)
    await walk.data_is("2.0")
    with pytest.raises(RefusedError, match=r"peerupgrade rollback 1\.0"):
        await serves(walk, "refused", "1.0", **CONTAINER)
    command = re.search(r"peerupgrade (rollback [\d.]+)", (await ask("why"))[2])[1]
    assert (await ask(command))[0] == ExitCode.USAGE  # nobody has confirmed it
    assert new.status().acting.text == "2.0"

    code, _, said = await ask(f"{command} --yes --wait")
    assert code == ExitCode.OK, said
    assert re.search(r"still run the newer code.*deploy 1\.0.*a hold remains", said)
    revision = (await walk.record()).downgrades
    code, out, _ = await ask(f"{command} --yes --json")
    assert (code, json.loads(out)["acting"]) == (ExitCode.OK, "1.0")

    old = await serves(walk, "old", "1.0", **CONTAINER)
    await walk.blocked("older_version", old.status().name, "finish its deploy of 1.0")
    await walk.stop("new")
    code, _, said = await ask(f"{command} --yes --wait")
    assert (code, "newer code" in said) == (ExitCode.OK, False), said
    assert (await walk.record()).downgrades == revision
    assert (await ask("release"))[0] == ExitCode.OK
    assert not await walk.why("old")
    code, _, said = await ask(f"{command} --yes")
    assert (code, "hold" in said) == (ExitCode.OK, False), said


async def test_containers_convert_their_records_back(walk, ask):
    new = await serves(walk, "new", "2.0", register_2, **CONTAINER)
    await new.collection("notes").put("one", {"text": "x", "words": 1})
    await walk.data_is("2.0")
    code, _, said = await ask("rollback 1.0 --yes")
    assert (code, "add --convert-back" in said) == (ExitCode.NOT_SETTLED, True), said
    for _ in range(2):
        code, _, said = await ask("rollback 1.0 --yes --convert-back --wait")
        assert code == ExitCode.OK, said
    old = await serves(walk, "old", "1.0", register_1, **CONTAINER)
    assert (await old.collection("notes").get("one")).format == "1.0"


async def test_halfway_through_the_deploy_of_a_downgrade(walk):
    await walk.form("a", "b", installed="2.0", lowest_supported="1.0")
    await walk.data_is("2.0")
    await walk.command("downgrade", "start", "1.0", "--wait")
    await walk.again("a", "1.0")
    blocker = await walk.blocked("older_version", "a", "install 1.0 on b", asked="b")
    assert blocker.remedy.startswith("install 1.0 on b")
    await walk.again("b", "1.0")
    await walk.freed("older_version", "a")
