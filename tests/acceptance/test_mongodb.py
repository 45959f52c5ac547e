"""A replica set goes from MongoDB 7.0 to 8.0 and back, by the example as it is, under writes."""

import asyncio
import os
import shutil
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from pymongo import AsyncMongoClient
from pymongo.errors import PyMongoError

from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES
from tests.support.ports import free_port
from tests.support.programs import program
from tests.support.waiting import eventually

pytestmark = [pytest.mark.asyncio, pytest.mark.trial]

EXAMPLE = Path(__file__).parents[1] / "examples" / "mongodb"
OLD, NEW = "7.0.34", "8.0.23"
NAMES = ("n1", "n2", "n3")
CONFIG = """
net: {{bindIp: 127.0.0.1, port: {port}, unixDomainSocket: {{enabled: false}}}}
storage: {{dbPath: data, wiredTiger: {{engineConfig: {{cacheSizeGB: 0.25}}}}}}
systemLog: {{destination: file, path: mongod.log, logAppend: true}}
replication: {{replSetName: trial, oplogSizeMB: 50}}
setParameter: {{shutdownTimeoutMillisForSignaledShutdown: 500, enableTestCommands: true}}
"""


def start_member(agents, name, port):
    home = agents.directory / name
    shutil.copytree(EXAMPLE, home)
    for directory in ("data", "releases"):
        (home / directory).mkdir()
    for version in (OLD, NEW):
        (home / "releases" / version).symlink_to(program(f"mongodb-{version[:3]}").parents[1])
    (home / "version").write_text(OLD)
    (home / "mongod.conf").write_text(CONFIG.format(port=port))
    agents.environment = {
        "MONGODB_URL": f"mongodb://127.0.0.1:{port}",
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }
    given = {"health_address": f"127.0.0.1:{port}", "health_interval_s": "1", "lock_ttl_s": "5"}
    agents.run(name, "--config", "node.toml", cwd=home, **given)


async def ask(port, *command, **options):
    """Return the answer of one member; None if it has none yet."""
    async with AsyncMongoClient("127.0.0.1", port, directConnection=True) as client:
        with suppress(PyMongoError):
            return await client.admin.command(*command, **options)
    return None


async def releases_and_features(ports):
    found = set()
    for port in ports.values():
        features = await ask(port, "getParameter", featureCompatibilityVersion=1)
        release = (await ask(port, "buildInfo"))["version"]
        found.add((release, *features["featureCompatibilityVersion"].values()))
    return found


async def shows_refusal(agents):
    return "failDowngrading" in str((await agents.ask("n1", "why"))[1])


@asynccontextmanager
async def writing(collection):
    """Insert numbers; an error that the driver's one retry does not hide fails the test."""
    written, ends = [], asyncio.Event()

    async def write():
        while not ends.is_set():
            await collection.insert_one({"_id": len(written)})
            written.append(len(written))
            await asyncio.sleep(0.05)

    writer = asyncio.create_task(write())
    try:
        yield written
    finally:
        ends.set()
        await writer


async def test_upgrade_and_rollback_lose_no_write(agents):
    ports = {name: free_port() for name in NAMES}
    hosts = [f"127.0.0.1:{port}" for port in ports.values()]
    for name, port in ports.items():
        start_member(agents, name, port)
    await agents.formed(*NAMES)
    members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
    await eventually(
        lambda: ask(ports["n1"], "replSetInitiate", {"_id": "trial", "members": members})
    )

    async def reaches(*wanted):
        async def reached():
            return await releases_and_features(ports) == {wanted}

        await eventually(reached)

    async with AsyncMongoClient(hosts, replicaSet="trial", w="majority") as client:
        await client.trial.first.insert_one({})
        await reaches(OLD, "7.0")
        await agents.nothing_blocks("n1")
        code, plan, _ = await agents.ask("n1", "upgrade", "plan", "9.0.1")
        assert (code != ExitCode.OK, plan["intermediate"]["at_least"]) == (True, "8.0")

        async with writing(client.trial.numbers) as written:
            term = (await client.admin.command("replSetGetStatus"))["term"]
            code, answer, said = await agents.ask("n1", "upgrade", "start", NEW, *PAUSES, "--wait")
            assert code == ExitCode.OK, (answer, said)
            await reaches(NEW, "8.0")
            elections = (await client.admin.command("replSetGetStatus"))["term"] - term
            assert elections == 1, "the primary comes last, so it changes only once"

            await agents.nothing_blocks("n1")
            before_rollback = len(written)
            words = ("rollback", OLD, "--reason", "trial", "--soak", "0s", "--wait", "--yes")

            # MongoDB refuses to lower its features, and the operator gives up.
            await client.admin.command("configureFailPoint", "failDowngrading", mode="alwaysOn")
            assert (await agents.ask("n1", *(one for one in words if one != "--wait")))[0] == 0
            await reaches(NEW, "7.0", "7.0", "8.0")  # the version, its target, and the one before
            await eventually(lambda: shows_refusal(agents))
            await agents.ask("n1", "upgrade", "abort")
            await reaches(NEW, "8.0")
            await client.admin.command("configureFailPoint", "failDowngrading", mode="off")
            await agents.nothing_blocks("n1")

            code, answer, said = await agents.ask("n1", *words)
            assert code == ExitCode.OK, (answer, said)
            await reaches(OLD, "7.0")
        assert 0 < before_rollback < len(written)
        assert sorted(await client.trial.numbers.distinct("_id")) == written
