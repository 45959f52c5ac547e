"""`doctor` tells when members on several machines do not gossip, and only then."""

import pytest

from peerupgrade import Node, Settings
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.runtime.operators.gossip_reach import check_gossip_reach
from tests.core.test_liveness import cluster, silent_for

LOCAL, OPEN = {"gossip": "127.0.0.1:1"}, {"gossip": "10.0.0.1:1"}
CONTAINER = {"ephemeral": True}


@pytest.mark.parametrize(
    ("one", "other", "levels"),
    [
        (LOCAL, LOCAL, ["warning"]),
        (LOCAL, CONTAINER, ["warning"]),
        (CONTAINER, CONTAINER, ["ok"]),
        (OPEN, OPEN, []),
        (OPEN, LOCAL, []),  # another check names the node that lacks the setting
        ({}, {}, []),
        (LOCAL, LOCAL | {"loopback": "here"}, []),
        (LOCAL, LOCAL | {"loopback": ""}, []),  # an older release does not say where it runs
        (LOCAL, LOCAL | {"checked_in_at_ms": 1}, []),  # it has not returned after a reboot
        (LOCAL, CONTAINER | {"observes": True}, []),
    ],
)
def test_only_living_members_on_several_machines_count(one, other, levels):
    state = cluster(
        silent_for(1, "a", **{"loopback": "here"} | one),
        silent_for(1, "b", **{"loopback": "there"} | other),
    )
    assert [finding.level for finding in check_gossip_reach(state)] == levels


@pytest.mark.asyncio
async def test_doctor_names_the_setting(tmp_path, monkeypatch):
    def node(name):
        monkeypatch.setattr("peerupgrade.runtime.life.declaration.loopback_id", lambda: name)
        common = {"store": store.url, "quarantine_s": 0, "installed": "1.0"}
        return Node(Settings(name=name, state_dir=str(tmp_path / name), **common))

    async with EmbeddedServer(tmp_path / "store") as store, node("a") as a, node("b") as b:
        await a.wait_operating()
        await b.wait_operating()
        (finding,) = [one for one in await a.operations.doctor() if one.subject == "gossip"]
        assert finding.level == "warning"
        assert "gossip_between_machines" in finding.hint
