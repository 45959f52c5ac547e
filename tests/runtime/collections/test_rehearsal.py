"""A rehearsal on live records finds failures and writes nothing."""

import asyncio
import json
import subprocess
import sys

import pytest
import pytest_asyncio

from peerupgrade.cli import main
from peerupgrade.core.messages.requests import Scan
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.errors import ExitCode
from peerupgrade.runtime.collections.formats import Formats
from peerupgrade.runtime.collections.rehearsal import rehearse as convert_sample
from tests.core.builders import V
from tests.runtime.collections.conftest import Cluster, register_1, register_2

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def cluster(server, tmp_path, monkeypatch):
    (tmp_path / "run").mkdir(mode=0o700)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path / "run"))
    cluster = Cluster(server, tmp_path)
    yield cluster
    await cluster.aclose()


@pytest.fixture
def rehearse(upgrade):
    """The command `upgrade rehearse`."""

    async def run(*words):
        return await upgrade("rehearse", *words)

    return run


@pytest.fixture
def upgrade(cluster, capsys):
    """Run a command in a thread, because the node runs in this one."""

    async def run(word, *words, version="2.0"):
        command = ["upgrade", word, version, "--cluster", cluster.name, *words]
        code = await asyncio.to_thread(main, command)
        return code, *capsys.readouterr()

    return run


async def with_records(cluster, register, count=250, **changes):
    """An old node with records, and a new one that answers commands, both at 1.0."""
    old = await cluster.start("old", "1.0", register_1, **changes)
    batch = old.collection("notes").batch()
    for number in range(count):
        batch.put(f"k{number}", f"note {number}")
    await batch.commit()
    node = await cluster.start("new", "2.0", register, **changes)
    await node.serve()
    return node


async def only_versions_block(cluster, *names):
    """Wait until the nodes have confirmed the version and know the master."""

    async def reached():
        reports = [await cluster.nodes[name].operations.report() for name in names]
        return {one.code for each in reports for one in each.blockers} == {"older_version"}

    await cluster.until(reached)


async def stored(node):
    reply = await node._internals.connected.ports.store.call(Scan("notes", "0", 10_000))
    return sorted(reply.documents)


async def test_a_sample_comes_from_the_partitions(cluster, rehearse):
    old = await cluster.start("old", "1.0", register_1, partitions=20)
    for number in range(50):  # a batch would have to be in one partition
        await old.collection("notes").put(f"k{number}", f"note {number}")
    node = await cluster.start("new", "2.0", register_2, partitions=20)
    await node.serve()
    code, out, _ = await rehearse("--json")
    (notes,) = json.loads(out)["collections"]
    assert (code, notes["sampled"], notes["converted"]) == (ExitCode.OK, 50, 50)


async def test_a_sample_comes_through_and_nothing_is_written(cluster, rehearse):
    node = await with_records(cluster, register_2)
    before = await stored(node)
    code, out, _ = await rehearse("--json", "--sample", "200")
    (notes,) = json.loads(out)["collections"]
    assert code == ExitCode.OK
    assert (notes["name"], notes["format"], notes["reversible"]) == ("notes", "2.0", True)
    assert (notes["records"], notes["to_convert"], notes["sampled"]) == (250, 250, 200)
    assert (notes["converted"], notes["failed"], notes["failures"]) == (200, 0, [])
    assert notes["after_bytes"] > notes["before_bytes"] > 0
    assert notes["estimated_s"] > notes["codec_s"] > 0
    assert await stored(node) == before
    code, out, _ = await rehearse()
    heading, line, *unkept = out.splitlines()
    assert heading.split() == [
        *("COLLECTION", "TO", "RECORDS", "CONVERT", "SAMPLE", "FAILED", "BACK", "BYTES", "TIME")
    ]
    assert line.split()[:7] == ["notes", "2.0", "250", "250", "250", "0", "yes"]
    assert "node with the older format writes the record: words" in " ".join(unkept)


async def test_a_collection_without_older_records_is_not_read():
    formats = Formats("notes")
    formats.register("1.0", None, None, None, None)
    counted = {"notes": CollectionView({"1.0": 1_000_000})}
    found = await convert_sample(formats, None, V("2.0"), counted, sample=1000)
    assert (found.to_convert, found.scanned, found.estimated_s) == (0, 0, 0.0)


async def test_a_record_that_fails_is_named_and_so_is_the_exit_code(cluster, rehearse):
    def upgrade(text):
        if text == "note 7":
            raise ValueError("no sevens")
        return {"text": text, "words": 2}

    await with_records(cluster, lambda node: register_2(node, upgrade=upgrade))
    code, out, _ = await rehearse()
    assert code == ExitCode.NOT_SETTLED
    assert "notes/k7, in format 1.0" in out
    assert "ValueError: no sevens" in out
    code, out, _ = await rehearse("-o", "json")
    assert code == ExitCode.NOT_SETTLED
    assert json.loads(out)["collections"][0]["failed"] == 1


@pytest.mark.parametrize(
    ("downgrade", "why"),
    [
        (lambda note: note["text"].upper(), "it would lose or change (the value)"),
        (lambda note: note["title"], "back for a comparison: KeyError: 'title'"),
    ],
)
async def test_the_downgrade_is_rehearsed_too(cluster, rehearse, downgrade, why):
    await with_records(cluster, lambda node: register_2(node, downgrade=downgrade), count=3)
    code, out, _ = await rehearse()
    assert code == ExitCode.NOT_SETTLED
    assert out.count(why) == 3


async def test_without_a_downgrade_there_is_no_way_back(cluster, rehearse):
    def register(node):
        register_1(node).format("2.0", upgrade=lambda text: {"text": text})

    await with_records(cluster, register, count=3)
    code, out, _ = await rehearse("--json")
    (notes,) = json.loads(out)["collections"]
    assert (code, notes["reversible"], notes["failed"]) == (ExitCode.OK, False, 0)


async def test_a_node_without_codecs_names_one_that_has_them(cluster, rehearse):
    await with_records(cluster, register_2, count=3)
    await (await cluster.start("agent", "2.0")).serve()
    await cluster.nodes["old"].serve()
    code, _, err = await rehearse("--node", "agent")
    assert code == ExitCode.REFUSED
    assert "node 'agent' has no codecs for notes" in err
    assert "ask a node that has them: --node new" in err
    assert "--store URL" in " ".join(err.split())
    code, _, err = await rehearse("--node", "old")
    assert code == ExitCode.REFUSED
    assert "node 'old' has 1.0 installed, not 2.0" in err


async def test_a_plan_rehearses_on_a_node_with_codecs(cluster, upgrade):
    node = await with_records(cluster, register_2, 30)
    await cluster.nodes["old"].serve()
    await only_versions_block(cluster, "old", "new")
    before = await stored(node)
    code, out, _ = await upgrade("plan", "--json", "--node", "new", "--sample", "10")
    answer = json.loads(out)
    (notes,) = answer["collections"]
    assert answer["blockers"] == []
    assert (code, answer["ok"], answer["no_rehearsal"]) == (ExitCode.OK, True, "")
    assert (notes["format"], notes["to_convert"]) == ("2.0", 30)
    assert (notes["rehearsal"]["sampled"], notes["rehearsal"]["failed"]) == (10, 0)
    assert notes["estimated_s"] == notes["rehearsal"]["estimated_s"] > 0
    assert [one["name"] for one in answer["order"]] == ["old"]
    assert [one["name"] for one in answer["done"]] == ["new"]
    assert await stored(node) == before
    code, out, _ = await upgrade("plan", "--json", "--node", "old")
    answer = json.loads(out)
    (notes,) = answer["collections"]
    assert (code, notes["to_convert"], notes["rehearsal"]) == (ExitCode.OK, 30, None)
    assert "ask a node that has them: --node new" in answer["no_rehearsal"]


async def test_without_codecs_a_plan_uses_the_last_conversion(cluster, upgrade):
    def register_3(node):
        register_2(node).format("3.0", upgrade=lambda note: note)

    old = await with_records(cluster, register_2, 30)
    cluster.nodes["old"].installed_changed("2.0")

    async def complete():
        return not (await old.operations.report()).blockers

    await cluster.until(complete)
    await cluster.start("newest", "3.0", register_3)
    await only_versions_block(cluster, "new")
    code, out, _ = await upgrade("plan", "--json", "--node", "new", version="3.0")
    (notes,) = json.loads(out)["collections"]
    assert (code, notes["rehearsal"], notes["to_convert"]) == (ExitCode.OK, None, 30)
    assert notes["estimated_s"] > 0


async def test_a_field_that_the_upgrade_drops_is_reported_without_failing(cluster, rehearse):
    def register(node):
        register_1(node).format("2.0", upgrade=lambda note: {"body": note["text"]})

    await with_records(cluster, register, count=0)
    await cluster.nodes["old"].collection("notes").put("k", {"text": "milk", "colour": "red"})
    code, out, _ = await rehearse("--json")
    assert (code, json.loads(out)["collections"][0]["dropped"]) == (ExitCode.OK, ["colour"])
    _, out, _ = await rehearse()
    assert "the upgrade may lose all or a part of: colour" in out


@pytest.fixture
def rehearse_elsewhere(cluster):
    """The command in a process that reaches only the store, as one outside of all containers."""

    async def run(*words):
        command = [sys.executable, "-m", "peerupgrade", "upgrade", "rehearse", "2.0", *words]
        command += ["--cluster", cluster.name, "--store", cluster.server.url]
        ran = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        return ran.returncode, ran.stdout, ran.stderr

    return run


async def test_a_node_without_an_api_rehearses_through_the_store(cluster, rehearse_elsewhere):
    old = await cluster.start("old", "1.0", register_1)
    await old.collection("notes").put("k", "buy milk")
    code, _, err = await rehearse_elsewhere()
    assert (code, "--node" in err) == (ExitCode.REFUSED, False)
    assert "start one node with 2.0" in err
    await cluster.start("new", "2.0", register_2)
    code, out, err = await rehearse_elsewhere("--json")
    assert code == ExitCode.OK, err
    (notes,) = json.loads(out)["collections"]
    assert (notes["converted"], notes["unkept"], notes["reversible"]) == (1, ["words"], True)
    await old.collection("notes").put("odd", 7)
    code, out, _ = await rehearse_elsewhere()
    assert (code, "notes/odd, in format 1.0" in out) == (ExitCode.NOT_SETTLED, True)
