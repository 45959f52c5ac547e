"""No command promises anything about records that it has not seen, with real nodes and servers."""

import json
import re
import sys
import time

import pytest

from peerupgrade import Client
from peerupgrade.cli.change import previews
from peerupgrade.errors import ExitCode
from peerupgrade.runtime.collections import rehearsal
from tests.acceptance.test_data_commands import run, upgrade, with_notes
from tests.runtime.collections.conftest import register_1, register_2

pytestmark = pytest.mark.asyncio

RARE = "coupon", "gift", "referrer", "vat_id"
ODD = {"words": 0}  # the downgrade fails on it


async def fill(notes, values):
    batch = notes.batch()
    for number, value in enumerate(values):
        batch.put(f"{{one partition}}{number}", value)
    await batch.commit()


async def history_of(walk, kind):
    entries = await walk.nodes["a"].operations.history(100)
    return [entry["inputs"] for entry in entries if entry["kind"] == kind]


async def stuck_on_odd_notes(walk, *keys, **settings):
    await with_notes(walk, **settings)
    notes = await upgrade(walk, register_2)
    for key in keys:
        await notes.put(key, ODD)
    assert (await run(walk, "downgrade start 1.0 --convert-back --wait"))[0] != ExitCode.OK

    async def are_parked():
        return f"{len(keys)} parked" in (await run(walk, "data show"))[1]

    await walk.until(are_parked)
    return notes


@pytest.mark.parametrize("partitions", [1, 2])
async def test_the_plan_tries_every_record_part_by_part(walk, partitions, monkeypatch):
    monkeypatch.setattr(rehearsal, "_PART_S", 0.0)
    await with_notes(walk, partitions=partitions)
    notes = await upgrade(walk, register_2)
    rare = [{"text": "", "words": 0, name: "secret"} for name in RARE]
    await fill(notes, [*rare, ODD, ODD, *[{"text": "", "words": 0}] * 1491])

    _, said = await run(walk, "downgrade plan 1.0 --convert-back")
    assert f"every record loses or changes: {', '.join(RARE)} 2 records would be parked" in said
    assert re.search(r"notes: tried \d+ of 1500 records", said)
    _, out, _ = await walk.agents.typed("a", "downgrade", "plan", "1.0", "--convert-back", "--json")
    (tried,) = json.loads(out)["conversions"]
    assert (tried["sampled"], tried["left_out"], tried["lost"]) == (1500, 0, list(RARE))

    _, said = await run(walk, "downgrade plan 1.0 --convert-back --sample 7")
    assert ("left out 1493 records" in said, "nothing" in said) == (True, False)
    served = walk.nodes["a"]._internals.served
    client = Client(served.url, served.tokens[0].secret.decode())
    (tried,) = (await client.plan_downgrade(version="1.0", convert_back=True)).conversions
    assert (tried.sampled, tried.left_out) == (1000, 500)


async def test_the_rehearsal_tries_every_record_and_the_plan_a_sample(walk):
    await fill(await with_notes(walk), [*["tea"] * 2995, 7, 8])
    await walk.start("b", "2.0", register_2)
    await walk.nodes["b"].wait_operating()
    code, out, _ = await walk.agents.typed("b", "upgrade", "rehearse", "2.0")
    assert (code, "left out" in out) == (ExitCode.NOT_SETTLED, False)
    assert re.search(r"^ +2 records would be parked", out, re.MULTILINE)
    for words, left_out in (("rehearse 2.0 --sample 1", 2999), ("plan 2.0", 2000)):
        _, out, _ = await walk.agents.typed("b", "upgrade", *words.split())
        assert f"has left out {left_out} records" in out


async def test_the_preview_of_a_rollback_stops_in_time_and_says_so(walk, monkeypatch):
    def slowly(note):
        time.sleep(0.02)
        return note["text"]

    await with_notes(walk)
    notes = await upgrade(walk, lambda node: register_2(node, downgrade=slowly))
    await fill(notes, [{"text": "", "words": 0}] * 5000)
    monkeypatch.setattr(previews, "BRIEF_S", 1.0)
    _, said = await run(walk, "rollback 1.0 --convert-back")
    assert re.search(r"left out [45]\d\d\d records|all 5003 were left out", said), said
    assert "loses nothing" not in said


async def test_what_no_preview_has_seen_is_parked_and_survives_an_abort(walk):
    await with_notes(walk, partitions=2)
    notes = await upgrade(walk, register_2)
    assert "loses nothing" in (await run(walk, "downgrade plan 1.0 --convert-back"))[1]
    await notes.put("a", {"text": "", "words": 0, "coupon": "secret"})
    code, said = await run(walk, "downgrade start 1.0 --convert-back --wait --json")
    assert (code != ExitCode.OK, "secret" in said) == (True, False)
    await walk.blocked("parked", "notes/a", "--lossy=coupon")
    await walk.command("release")
    await walk.data_is("2.0")
    assert (await notes.get("a")).value["coupon"] == "secret"


async def test_an_accepted_loss_ends_with_its_conversion(walk):
    await with_notes(walk)
    notes = await upgrade(walk, register_2)
    await notes.put("a", with_coupon := {"text": "", "words": 0, "coupon": "secret"})
    await run(walk, "downgrade start 1.0 --convert-back --wait --lossy notes:coupon")
    assert await history_of(walk, "loss accepted") == ["notes: coupon"]
    await walk.command("release")
    await walk.data_is("2.0")
    await notes.put("a", with_coupon)
    await run(walk, "downgrade start 1.0 --convert-back --wait --json")
    await walk.blocked("parked", "notes/a")


async def test_a_rollback_that_is_stuck_does_not_say_that_no_action_is_needed(walk):
    await with_notes(walk)
    await (await upgrade(walk, register_2)).put("odd", ODD)
    await walk.command("rollback", "1.0", "--convert-back", "--yes")
    await walk.blocked("parked", "notes/odd")
    for command in ("upgrade start 2.1", "downgrade start 0.9"):
        code, said = await run(walk, command)
        assert (code != ExitCode.OK, "no action" in said) == (True, False), said
        assert "stuck on 1 parked record" in said


@pytest.mark.parametrize("partitions", [1, pytest.param(2, marks=pytest.mark.trial)])
async def test_skipped_records_come_back_under_a_release_that_reads_them(walk, partitions):
    notes = await stuck_on_odd_notes(walk, "odd", "rewritten", partitions=partitions)
    await walk.command("data", "skip", "notes")
    await walk.data_is("1.0")
    await notes.put("rewritten", {"text": "tea", "words": 1})
    await (await walk.again("a", "1.0", register_1)).wait_operating()
    code, said = await run(walk, "data retry notes --skipped")
    assert (code, "1 record in a format that no member reads" in said) == (ExitCode.REFUSED, True)

    await walk.command("release")
    notes = await upgrade(walk, register_2)
    code, said = await run(walk, "data retry notes --skipped")
    assert (code, "1 record whose key exists again" in said) == (ExitCode.OK, True), said
    assert (await notes.get("odd")).value == ODD
    assert (await notes.get("rewritten")).value["text"] == "tea"
    assert (await run(walk, "data retry notes odd --skipped"))[0] == ExitCode.NOT_FOUND


@pytest.mark.trial  # the master notices it only at its next routine look at the counters
async def test_a_record_that_returns_after_its_rollback_is_converted_again(walk):
    await stuck_on_odd_notes(walk, "odd")
    await walk.command("data", "skip", "notes")
    await walk.until(lambda: history_of(walk, "converted back"))
    assert "cannot be converted to format 1.0" in (await run(walk, "data retry notes --skipped"))[1]
    await walk.blocked("parked", "notes/odd")

    async def is_explained():
        return "through data retry --skipped" in (await run(walk, "why"))[1]

    await walk.until(is_explained)


async def test_deleting_parked_records_asks_on_a_terminal_and_names_them(walk, monkeypatch):
    notes = await stuck_on_odd_notes(walk, "x", "y", "z")
    assert "deleted from 'notes': 'x'" in (await run(walk, "data delete notes x"))[1]
    answers = iter(("n", "y"))
    methods = {"isatty": lambda _: True, "readline": lambda _: next(answers)}
    monkeypatch.setattr(sys, "stdin", type("Terminal", (), methods)())
    assert "Delete 2 parked records" in (await run(walk, "data delete notes"))[1]
    assert await notes.get("y") is not None
    assert "deleted from 'notes': 'y', 'z'" in (await run(walk, "data delete notes"))[1]
    assert await notes.get("y") is None


@pytest.mark.parametrize("partitions", [1, pytest.param(2, marks=pytest.mark.trial)])
async def test_no_skipped_record_vanishes_without_a_word(walk, partitions):
    notes = await stuck_on_odd_notes(walk, "odd", partitions=partitions)
    for key in [record.key async for record in notes.scan() if record.key != "odd"]:
        await notes.delete(key)
    _, said = await run(walk, "data skip notes")
    assert ("skipped in 'notes': 'odd'" in said, "lost" in said) == (True, False)
    assert "1 skipped" in (await run(walk, "data show"))[1]

    await walk.command("release")
    await walk.data_is("2.0")
    await notes.put("odd", ODD)
    await run(walk, "downgrade start 1.0 --convert-back --wait")
    assert "data delete --skipped notes KEY" in (await run(walk, "data skip notes"))[1]
    await walk.blocked("parked", "notes/odd")
    await walk.command("data", "delete", "--skipped", "notes", "odd")
    await walk.command("data", "skip", "notes")
    await walk.data_is("1.0")
    await walk.until(lambda: history_of(walk, "converted back"))
    assert "notes has 1 skipped record" in (await run(walk, "data repartition 4 --wait"))[1]


async def test_a_result_that_the_older_format_cannot_decode_is_parked(walk):
    await with_notes(walk)

    def register(node):
        notes = node.collection("notes")
        notes.format("1.0", decode=str.strip)
        notes.format("2.0", upgrade=lambda text: {"text": text}, downgrade=lambda new: new["text"])

    notes = await upgrade(walk, register)
    await notes.put("odd", {"text": 7})
    _, said = await run(walk, "downgrade plan 1.0 --convert-back")
    assert "1 record would be parked, such as odd: format 1.0 cannot decode" in said
    assert (await run(walk, "downgrade start 1.0 --convert-back --wait"))[0] != ExitCode.OK
    assert (await notes.get("odd")).value == {"text": 7}
