"""`history --deploys` with a history that fills the store."""

import json

import pytest

from peerupgrade.api.discovery import publish
from tests.api.fake_node import FakeNode, serving

ROLLOUTS, TURNS = 100, 98


def full_history():
    entries = []
    for number in range(1, ROLLOUTS + 1):
        entries.append((f"rollout to {number}.0", ""))
        entries += [("turn given", "n1")] * TURNS
        entries.append(("rollout ended", f"upgrade to {number}.0, aborted"))
    return [
        {"kind": kind, "by": "ann", "inputs": inputs, "at_ms": str(1000 * second)}
        for second, (kind, inputs) in enumerate(entries, 1)
    ][::-1]


@pytest.mark.parametrize("count", [2, 10, 100, 500])
def test_deploys_are_found_however_far_back_they_lie(run, count):
    jsonschema_rs = pytest.importorskip("jsonschema_rs")
    node = FakeNode()
    node.entries = full_history()
    with serving(node) as (url, _):
        publish("blue", "n1", url, "secret")
        code, out, _ = run("history", "--deploys", "--json", "--count", str(count), "--server", url)
    found = json.loads(out)
    jsonschema_rs.validate(json.loads(run("schema", "history", "deploys")[1]), found)
    assert (code, found["has_older"]) == (0, count < ROLLOUTS)
    versions = [f"{number}.0" for number in range(ROLLOUTS, 0, -1)]
    assert [one["version"] for one in found["deploys"]] == versions[:count]
    assert {(one["by"], one["duration_s"]) for one in found["deploys"]} == {("ann", TURNS + 1)}
