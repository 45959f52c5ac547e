"""The live page names the versions of a turn only where they differ."""

from peerupgrade.core.model.rollout import TurnState
from tests.api.fake_node import V1, FakeNode, serving
from tests.cli.test_rollout import FAILED, ROLLOUT, TURN, knows
from tests.support.values import replace


def test_no_turn_goes_from_a_version_to_itself(open_page):
    # The installation of 2.0 has failed, so n2 still reports 1.0 while it is rolled back.
    node, turn = FakeNode(), replace(TURN, version=V1, restores=True)
    back = replace(FAILED, version=V1, state=TurnState.RUNNING, note="", restores=True)
    knows(node, replace(ROLLOUT, rollback=True, turns=(turn,)), back)
    with serving(node) as (url, _):
        page = open_page(f"{url}/ui#token=secret")
        page.wait_for_selector("#headline")
        shown = page.inner_text("main")
        page.context.close()
    assert "n2, to 1.0: install running" in shown
