"""The first view shows an upgrade at a glance, and never differs from a freshly loaded page."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from peerupgrade.core.model.rollout import EndedRollout, TurnStep
from tests.api.fake_node import OLDER, serving
from tests.api.http_calls import BEARER
from tests.api.ui.recording import Replay, halfway, record_rollout
from tests.core.builders import are_down
from tests.support.values import replace

# The elements with their texts and attributes, and what is typed into them. Patching may change
# the order of attributes.
CONTENT = """() => {
  const describe = (node) => node.nodeType === Node.TEXT_NODE ? node.data : [
    node.nodeName, [...node.attributes].map(({ name, value }) => `${name}=${value}`).sort(),
    node.value ?? null, Boolean(node.onclick), [...node.childNodes].map(describe)];
  return describe(document.querySelector("main"));
}"""


@pytest.fixture(scope="module")
def reports():
    with ThreadPoolExecutor(1) as thread:  # the browser's event loop may run in this one
        return thread.submit(record_rollout, 4, failing="n3").result()


def show(node, loop, report, name):
    """Let the node answer with a report, under a name by which the page shows that it has it."""

    def change():
        node.the_report, node.cluster = report, name

    loop.call_soon_threadsafe(change)
    return f"#name:text-is('{name}')"


@pytest.mark.trial
def test_the_patched_page_equals_a_fresh_one_after_every_change_of_a_rollout(open_page, reports):
    assert {"soaking", "step_failed"} <= {one.code for each in reports for one in each.blockers}
    node = Replay(reports[0])
    with serving(node) as (url, loop):
        pages = {view: open_page(f"{url}/ui#{view}") for view in ("now", "rollout")}
        fresh = open_page(f"{url}/ui")
        for page in (*pages.values(), fresh):
            page.clock.set_fixed_time(0)  # or their durations would differ
            page.route("**/v1/upgrade/picture*", lambda route: route.fulfill(status=404))
            page.reload()
        for number, report in enumerate(reports):
            arrived = show(node, loop, report, f"state-{number}")
            fresh.evaluate("history.replaceState(null, '', '#now')")
            fresh.reload()
            for view, patched in pages.items():
                fresh.evaluate("view => { location.hash = view }", view)
                for page in (patched, fresh):
                    page.wait_for_selector(f"body:has({arrived}) h1:has-text('{view}')")
                assert patched.evaluate(CONTENT) == fresh.evaluate(CONTENT), (number, view)
        for page in (*pages.values(), fresh):
            page.context.close()


def test_typing_goes_on_while_parts_come_and_go_and_stays_in_its_view(open_page, reports):
    node = Replay(reports[0])
    with serving(node) as (url, loop):
        page = open_page(f"{url}/ui", extra_http_headers=BEARER)
        page.get_by_label("Find nodes").press("n")
        page.wait_for_selector(show(node, loop, halfway(reports), "later"))
        page.keyboard.press("2")
        page.wait_for_selector("td:text-is('n1')", state="detached")
        assert page.get_by_label("Find nodes").input_value() == "n2"
        page.click("nav >> text=History")
        assert page.get_by_label("Find entries").input_value() == ""
        page.context.close()


def test_it_shows_versions_progress_and_tiles_without_scrolling(open_page, reports):
    with serving(Replay(halfway(reports))) as (url, _):
        page = open_page(f"{url}/ui#token=secret", viewport={"width": 1280, "height": 720})
        tiles = page.wait_for_selector(".cells").bounding_box()
        assert tiles["y"] + tiles["height"] < 720
        versions = page.locator(".versions dd:not(.note)").all_inner_texts()
        assert [" ".join(one.split()) for one in versions] == [
            "2.0 on 2 nodes 1.0 on 2 nodes",
            "1.0",
            "1.0",
        ]
        assert page.get_attribute("progress", "value") == "0.5"
        assert page.inner_text(".progress").strip().endswith("s left")
        assert page.locator("section.nodes >> text=Pause the rollout").is_visible()
        colours = page.eval_on_selector_all(
            ".cells i:not(.down)",
            "all => all.map(i => [i.children[1].innerText, getComputedStyle(i).backgroundColor])",
        )
        assert len(dict(colours)) == len({colour for _, colour in colours}) == 2
        assert page.inner_text(".product") == "peerupgrade web"
        page.click("header >> text=Guide")
        page.wait_for_selector("h1:text-is('The peerupgrade guide')")
        page.context.close()


def test_the_headline_is_not_repeated(open_page, reports):
    node = Replay(reports[0])
    with serving(node) as (url, loop):
        page = open_page(f"{url}/ui", extra_http_headers=BEARER)
        for code in ("soaking", "step_failed"):
            report, blocker = next(
                (each, one) for each in reports for one in each.blockers if one.code == code
            )
            page.wait_for_selector(show(node, loop, report, code))
            assert blocker.evidence in page.inner_text("#headline")
            assert page.inner_text("main").count(blocker.evidence) == 1
        page.context.close()


def test_it_shows_no_internal_names(open_page, reports):
    report = halfway(reports)
    members, rollout = dict(report.snapshot.members), report.snapshot.record.rollout
    busy = members[rollout.turns[0].node]
    returning = replace(busy.turn_progress, step=TurnStep.RETURN)
    members[busy.id] = replace(busy, turn_progress=returning)
    snapshot = replace(report.snapshot, members=members)
    took = "n1: undrain ended; took: n1 drain 1.0 s, leave 0.2 s, return 3.0 s"
    entry = {"id": "1", "kind": "turn ended", "by": f"rollout {rollout.id}", "inputs": took}
    node = Replay(replace(report, snapshot=snapshot, liveness=are_down({busy.id})))
    node.entries = [entry]
    with serving(node) as (url, _):
        page = open_page(f"{url}/ui", extra_http_headers=BEARER)
        assert "step: verify" in page.inner_text(".cells")
        assert "unreachable" in page.inner_text(".details")
        page.click("nav >> text=Rollout")
        assert "verify running" in page.inner_text(".order")
        assert "Options: at most 1 node down, soak 10 s, pause if" in page.inner_text("main")
        page.click("nav >> text=History")
        assert page.inner_text("td[data-head=By]") == "the rollout"
        assert page.inner_text("td[data-head=Why]").endswith("n1 drain 1.2 s, verify 3.0 s")
        page.context.close()


def test_an_abort_stops_its_own_upgrade_but_no_later_one(open_page, reports):
    report = halfway(reports)
    node, record = Replay(report), report.snapshot.record
    with serving(node) as (url, loop):
        page = open_page(f"{url}/ui")
        for after_ms, state in ((1, "Stopped"), (-1, "Waiting")):
            aborted = replace(record.rollout, aborted=True)
            ended = EndedRollout.of(aborted, OLDER.since_ms + after_ms, all_left_out=False)
            over = replace(report.snapshot, record=replace(record, rollout=None, rollout_end=ended))
            left = replace(report, snapshot=over, blockers=(OLDER,))
            page.wait_for_selector(show(node, loop, left, state))
            assert page.inner_text("#headline").startswith(state)
            assert ("stopped" in page.inner_text(".progress")) == (state == "Stopped")
        page.context.close()


@pytest.mark.parametrize("width", [1280, 360])
def test_each_of_500_nodes_has_a_tile(open_page, reports, width):
    report = reports[0]
    like = report.snapshot.members["n2"]
    members = {f"n{number}": replace(like, id=f"n{number}") for number in range(1, 501)}
    crowded = replace(report, snapshot=replace(report.snapshot, members=members))
    with serving(Replay(crowded)) as (url, _):
        page = open_page(f"{url}/ui", viewport={"width": width, "height": 720})
        assert page.wait_for_selector(".cells").bounding_box()["height"] < 720
        assert page.locator(".cells i").count() == 500
        assert page.evaluate("document.documentElement.scrollWidth") <= width
        page.context.close()
