"""Changes that were reverted before they became active (R60)."""

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.switching import incompatibility
from peerupgrade.core.messages.requests import Admit
from peerupgrade.core.model.hooks import HookState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import last_listed
from peerupgrade.core.reverts import record_for
from tests.core.builders import member, snapshot

BASE, CENTS, TAGS = "list\n", "list\ncents\n", "list\ntags\n"


def at(active):
    versions = dict.fromkeys(("acting", "floor", "prepared", "data"), last_listed(active))
    return ClusterRecord("g", scheme=CENTS, identity="server", **versions)


def test_only_a_name_that_is_neither_active_nor_listed_by_a_member_gives_way():
    assert record_for(snapshot(at(BASE)), TAGS).scheme == TAGS
    assert record_for(snapshot(at(CENTS)), TAGS) is None
    assert record_for(snapshot(at(BASE), member("a", listed=last_listed(CENTS))), TAGS) is None


def test_the_hook_of_a_forgotten_name_does_not_pass_for_that_of_the_next():
    hook = HookState("before", last_listed(CENTS), "expand", finished=True)
    state = StoreState(at(BASE), steps={hook.key: hook})
    request = Admit("a", "t", (), 0, "", 1, last_listed(TAGS), last_listed(BASE), scheme=TAGS)
    execute(state, request, 1, "server")
    assert state.steps == {}


def test_a_forgotten_name_does_not_become_active_with_the_one_in_its_place():
    config = NodeConfig("a", last_listed(TAGS), last_listed(BASE), TAGS)
    assert not incompatibility(config, at(BASE))
    assert "cents in the place" in incompatibility(config, at(CENTS))
