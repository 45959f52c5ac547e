"""What the page shows and does, with a node that says what a test tells it to."""

import asyncio
import threading
import urllib.request
from concurrent.futures import Future
from contextlib import contextmanager
from random import Random
from urllib.parse import quote, unquote
from xml.etree import ElementTree as ET

import pytest
from aiohttp import ClientSession, web
from fake_node import AT_2, HOLD, MEMBERS, NOW_MS, OLDER, RECORD, FakeNode, serving
from http_calls import BEARER

from peerupgrade.api.rollout_picture import COLOURS
from peerupgrade.api.tokens import Scope, Token
from peerupgrade.api.ui import asset
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.inputs import InstalledChanged, ProgramState, Start
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.member import JobRun, JobState, ProcessReport
from peerupgrade.core.model.record import Bake
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.ways import exclude
from peerupgrade.core.node import MastershipConfig, NodeCore
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ForRollout,
    PauseRollout,
    RetryNode,
    SkipNode,
)
from peerupgrade.core.rollout.named_rollout import NamedRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.cli.test_older_agents import busy
from tests.cli.test_rollout import FAILED, ROLLOUT, TURN, knows
from tests.support.values import replace

VIEWS = ("now", "rollout", "raises", "data", "history")
HELD = "The acting version is held at 1.0 by ann@desk."

BROKEN_WORDS = """() => {
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), broken = [];
  while (texts.nextNode()) for (const found of texts.currentNode.data.matchAll(/[\\w.]+/g)) {
    const word = document.createRange();
    word.setStart(texts.currentNode, found.index);
    word.setEnd(texts.currentNode, found.index + found[0].length);
    if (word.getClientRects().length > 1) broken.push(found[0]);
  }
  return broken;
}"""


@contextmanager
def proxy(url, path, *, keeps_host):
    """Forward requests below a path, with the usual headers of nginx, or of Caddy and Traefik."""

    async def forward(request):
        kept = {name: text for name, text in request.headers.items() if name != "Host"}
        host = {"Host": request.headers["Host"]} if keeps_host else {}
        async with ClientSession(auto_decompress=False) as session:
            target = url + request.path_qs.removeprefix(path.rstrip("/"))
            body = await request.read() or None
            async with session.request(
                request.method, target, headers=kept | host, data=body, allow_redirects=False
            ) as answer:
                sent = web.StreamResponse(status=answer.status)
                for name in ("Content-Type", "Content-Security-Policy", "Location"):
                    if name in answer.headers:
                        sent.headers[name] = answer.headers[name]
                await sent.prepare(request)
                async for part in answer.content.iter_any():
                    await sent.write(part)
                return sent

    ready, ended = Future(), Future()

    async def serve():
        app = web.Application()
        app.router.add_route("*", f"{path}{{rest:.*}}", forward)
        runner = web.AppRunner(app, shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        ready.set_result(runner.addresses[0][1])
        await asyncio.wrap_future(ended)
        await runner.cleanup()

    thread = threading.Thread(target=asyncio.run, args=[serve()])
    thread.start()
    try:
        yield f"http://upgrades.example:{ready.result(10)}{path}"
    finally:
        ended.set_result(None)
        thread.join()


@pytest.fixture
def node():
    return FakeNode()


@pytest.fixture
def url(node):
    with serving(node) as (address, _):
        yield address


def text(page):
    return " ".join(page.inner_text("main").split())


@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 320)])
def test_everybody_can_use_every_view(open_page, node, url, scheme, width):
    from axe_playwright_python.sync_playwright import Axe

    busy(node)
    size = {"width": width, "height": 900}
    page = open_page(f"{url}/ui#token=secret", color_scheme=scheme, viewport=size, bypass_csp=True)
    for view in VIEWS:  # in one window, because each one takes a second to open
        page.goto(f"{url}/ui#{view}")
        page.reload()  # nothing of the previous view is left
        page.wait_for_selector("main h1")
        found = Axe().run(page).response["violations"]
        assert [f"{one['id']}: {one['nodes'][0]['html']}" for one in found] == [], view
        assert page.evaluate("document.documentElement.scrollWidth") <= width, view
        assert page.evaluate(BROKEN_WORDS) == [], view


def test_it_shows_changes_as_they_happen(open_page, node, url):
    page = open_page(f"{url}/ui", extra_http_headers=BEARER)
    page.wait_for_selector("text=Acting version")
    assert "Hold ann@desk" not in text(page)
    node.knows(record=replace(RECORD, hold=HOLD))
    page.wait_for_selector("text=ann@desk: month-end closing")
    node.knows(members={"n1": MEMBERS["n1"]})
    page.wait_for_selector("td:text-is('n2')", state="detached")
    node.store_is_away()
    page.wait_for_selector("#connection.lost >> text=the store does not answer")


def test_containers_get_no_rollout_and_their_bake_time_can_be_ended(open_page, node, url):
    bake = Bake(MEMBERS["n2"].installed, NOW_MS, NOW_MS + 900_000)
    containers = {name: replace(one, ephemeral=True) for name, one in MEMBERS.items()}
    node.knows(record=replace(RECORD, bake=bake), members=containers)
    node.entries = [*[{"kind": "left", "by": "job", "routine": "1"}] * 200, {"kind": "raised"}]
    page = open_page(f"{url}/ui#token=secret")
    page.click("button:text('End the bake time')")
    page.fill("[name=by]", "ann")
    page.fill("[name=reason]", "fine")
    page.click("dialog button.main")
    page.wait_for_selector("text=The bake time is over")
    assert node.asked == [ForRollout(NamedRollout("", "ended"), EndBake("ann", "fine"))]
    assert "Start a rollout" not in text(page)
    page.click("nav >> text=Rollout")
    page.wait_for_selector("text=by their platform")
    assert "Restart all nodes" not in text(page)
    page.click("nav >> text=History")
    page.wait_for_selector("td:text-is('raised')")
    assert "job" not in text(page)


def test_texts_of_the_cluster_are_never_markup(open_page, node, url):
    evil = "<img src=x onerror=alert(1)>"
    member = replace(MEMBERS["n2"], failure=evil, zone=evil)
    node.knows(members={"n1": MEMBERS["n1"], "n2": member})
    page = open_page(f"{url}/ui")
    page.wait_for_selector("table")
    assert evil in page.inner_text("main")
    assert page.query_selector("img") is None


def test_it_shows_the_master_jobs(open_page, node, url):
    failing = JobRun("sweep", JobState.FAILING, NOW_MS - 120_000, error="<b>no route</b>")
    master = replace(
        MEMBERS[RECORD.master], process=ProcessReport(jobs=("sweep",), runs=(failing,))
    )
    node.knows(members={**MEMBERS, RECORD.master: master})
    page = open_page(f"{url}/ui", extra_http_headers=BEARER)
    page.wait_for_selector("text=the master job 'sweep' keeps failing")
    cells = page.locator("section.jobs td").all_inner_texts()
    assert cells[:3] + cells[4:] == ["sweep", "failing", RECORD.master, "<b>no route</b>"]
    assert cells[3].startswith("2 m")


def test_a_raise_is_drawn(open_page, url):
    page = open_page(f"{url}/ui#raises", extra_http_headers=BEARER)
    page.wait_for_selector("img.chart")
    page.eval_on_selector("img.chart", "image => image.decode()")  # fails if it cannot be shown
    assert "2 nodes switched to 1.0 in 9.8 ms" in page.get_attribute("img.chart", "alt")
    assert "n2 8 ms" in text(page)


@pytest.mark.parametrize(("view", "picture"), [("raises", "chart"), ("rollout", "timeline")])
def test_pictures_fit_on_a_phone_and_stay_legible(open_page, node, url, view, picture):
    busy(node)
    page = open_page(
        f"{url}/ui#{view}", viewport={"width": 390, "height": 844}, extra_http_headers=BEARER
    )
    page.wait_for_selector(f"img.{picture}[src]")
    page.eval_on_selector(f"img.{picture}", "image => image.decode()")
    box = page.query_selector(f"img.{picture}").bounding_box()
    assert box["x"] >= 0
    assert box["x"] + box["width"] <= 390
    drawn = ET.fromstring(unquote(page.get_attribute(f"img.{picture}", "src").partition(",")[2]))
    width = float(drawn.get("viewBox").split()[2])
    assert box["width"] / width > 0.9  # texts of 14 pixels are not made smaller


def test_an_action_asks_for_a_reason_and_reports_its_own_result(open_page, node, url):
    page = open_page(f"{url}/ui#token=secret")
    page.click("text=Hold the acting version")
    page.keyboard.type("ann")  # the first field has the focus
    page.keyboard.press("Enter")
    assert node.asked == [], "the reason is missing"
    page.fill("[name=reason]", "closing")
    page.keyboard.press("Enter")
    # The newest entry of the history is somebody else's.
    assert page.wait_for_selector("#done:not(:empty)").inner_text() == HELD
    assert node.asked == [SetHold("ann", "closing", 0)]
    assert "secret" not in page.url


def submit(page, **fields):
    for name, value in {"by": "ann", "reason": "closing", **fields}.items():
        page.fill(f"dialog [name={name}]", value)
    page.click("dialog button.main")


@pytest.mark.parametrize(
    ("token", "expected"),
    [
        ("", set()),
        ("wrong", set()),
        ("reading", set()),
        ("operating", {"Hold", "Pause", "Abort", "Roll", "Skip", "Retry", "Release"}),
        ("secret", {"Hold", "Pause", "Abort", "Roll", "Skip", "Retry", "Release", "Exclude"}),
    ],
)
def test_nobody_sees_buttons_that_their_token_does_not_allow(open_page, node, token, expected):
    knows(node, hold=HOLD)
    lost = replace(OLDER, ways=(exclude("n2"),))
    node.the_report = replace(node.the_report, blockers=(*node.the_report.blockers, lost))
    others = [Token(b"reading", Scope.READ, "wall"), Token(b"operating", Scope.OPERATE, "ci")]
    with serving(node, others=others) as (url, _):
        page, found = open_page(f"{url}/ui#token={token}"), set()
        for view in ("Now", "Rollout"):
            page.click(f"nav >> text={view}")
            page.wait_for_selector(f"h1:text-is('{view}')")
            found |= {text.split()[0] for text in page.locator("main button").all_inner_texts()}
        assert found - {"Save"} == expected
        assert page.is_visible("header >> text=Read only") == (not expected)
        page.context.close()


@pytest.mark.parametrize("token", ["a+b/c=&d#e", "schl\u00fcssel-\u6f22"])
def test_the_token_can_be_entered_as_the_address_that_has_it(open_page, node, token):
    with serving(node, token=token) as (url, _):
        page = open_page(f"{url}/ui")
        address = f"http://127.0.0.1:1/ui#token={quote(token, safe='')}"
        for given, shown in (("wrong", "This token allows no changes"), (address, "Start a roll")):
            page.click("header >> text=Enter a token")
            page.fill("[name=token]", given)
            page.keyboard.press("Enter")
            page.wait_for_selector(f"text={shown}")
        page.click("text=Hold the acting version")
        submit(page)
        page.wait_for_selector(f"#done >> text={HELD}")
        page.context.close()


def test_the_form_survives_the_question_for_a_new_token(open_page, node, url):
    page = open_page(f"{url}/ui#token=secret")
    page.click("text=Hold the acting version")
    page.evaluate("sessionStorage.setItem('token', 'the node has replaced it')")
    submit(page)
    page.wait_for_selector("dialog >> text=the token is wrong")
    page.fill("[name=token]", "secret")
    page.keyboard.press("Enter")
    page.wait_for_selector(f"#done >> text={HELD}")
    assert node.asked == [SetHold("ann", "closing", 0)]


@pytest.mark.parametrize(
    ("button", "command"),
    [
        ("Pause the rollout", PauseRollout("ann", "closing")),
        ("Abort the rollout", AbortRollout("ann", "closing")),
        ("Retry the failed step: n2", RetryNode("n2", "ann", "closing")),
        ("Skip the node: n2", SkipNode("n2", "ann", "closing")),
    ],
)
def test_a_dialog_keeps_the_rollout_for_which_it_was_opened(open_page, node, url, button, command):
    knows(node)
    page = open_page(f"{url}/ui#token=secret")
    page.click(f"text={button}")
    knows(node, replace(ROLLOUT, id="4.30", version=parse_version("3.0")))
    page.wait_for_selector(".progress >> text=Upgrade to 3.0")
    assert "Upgrade to 2.0, started by ann@desk" in page.inner_text("dialog")
    submit(page)
    page.wait_for_selector("#done:not(:empty)")
    assert node.asked == [ForRollout(NamedRollout(ROLLOUT.id, "running"), command)]


def test_a_failure_among_several_nodes_is_reported_and_repeats_nothing(open_page, node, url):
    failed_everywhere(node, 2)
    page = open_page(f"{url}/ui#token=secret")
    page.click("text=Skip n2 and n3")
    members = node.the_report.snapshot.members
    node.knows(members={name: one for name, one in members.items() if name != "n3"})
    submit(page)
    page.wait_for_selector("dialog .error >> text=goes on without n2. For n3, it failed")
    node.knows(members=members)
    page.click("dialog button.main")
    page.wait_for_selector("#done >> text=goes on without n2 and n3.")
    assert [one.command.node for one in node.asked] == ["n2", "n3", "n3"]


def test_it_shows_everybody_whom_members_lists(open_page, node, url):
    page = open_page(f"{url}/ui", extra_http_headers=BEARER)
    page.wait_for_selector("text=n3 was excluded 1 min")
    assert "by ann@desk: disk broken" in text(page)
    assert "n4 west 2.0 - not registered" in text(page)
    assert "n2 may be taken down by bob@desk" in text(page)
    node.knows(slots={})
    page.wait_for_selector("text=may be taken down", state="detached")


def test_a_release_is_not_blamed_for_the_restarts_of_its_predecessor(open_page, node, url):
    core = NodeCore(
        NodeConfig("n1", MEMBERS["n2"].installed, RECORD.lowest),
        MastershipConfig(),
        PersistedState("t", record=RECORD),
        Random(1),
        supervision=Supervision(),
    )
    core.handle(0.0, Start())
    for at_s in range(9):
        if at_s == 7:
            core.handle(at_s * 20.0, InstalledChanged(MEMBERS["n1"].installed, RECORD.lowest))
        core.prober.program_changed(at_s * 20.0, ProgramState.EXITED, "exited with status 1")
    node.knows(members={**MEMBERS, "n1": replace(MEMBERS["n1"], health=core.membership.health)})
    page = open_page(f"{url}/ui", extra_http_headers=BEARER)
    assert "restarted 2 times" in page.inner_text("#banner") + text(page)
    assert "restarts: 2" in page.inner_text(".details")


@pytest.mark.parametrize("width", [1280, 360])
def test_a_long_reason_does_not_widen_the_page(open_page, node, url, width):
    long = "x" * 480
    hold = replace(HOLD, by=long, reason=long)
    knows(node, replace(ROLLOUT, by=long, pause=hold, cause=long), hold=hold, pause=hold)
    gone = replace(node.the_report.snapshot.excluded["n3"], reason=long)
    node.knows(excluded={"n3": gone})
    node.entries = [{**node.entries[0], "by": long, "inputs": long}]
    page = open_page(f"{url}/ui#token=secret", viewport={"width": width, "height": 800})
    for view in reversed(VIEWS):
        page.click(f"nav >> text={view}")
        page.wait_for_selector(f"main:has(h1:has-text('{view}')):not(:has-text('Loading'))")
        assert page.evaluate("document.documentElement.scrollWidth") <= width, view
    page.click("text=Release the hold of")
    assert page.eval_on_selector("dialog", "one => one.scrollWidth <= one.clientWidth")
    page.goto(f"{url}/ui/plain")
    assert page.evaluate("document.documentElement.scrollWidth") <= width


@pytest.mark.parametrize(("path", "title"), [("ui/", "Now"), ("guide/", "The peerupgrade guide")])
def test_a_final_slash_is_no_error(open_page, url, path, title):
    open_page(f"{url}/{path}").wait_for_selector(f"h1:text-is('{title}')")


def test_only_a_web_address_of_another_node_becomes_a_link(open_page, node):
    addresses = {"n2": "javascript:alert(1)", "n5": "https://n5.example:8008"}
    others = {name: replace(MEMBERS["n2"], id=name, address=at) for name, at in addresses.items()}
    node.knows(members={"n1": MEMBERS["n1"], **others})
    with serving(node) as (url, _):
        page = open_page(f"{url}/ui#token=secret")
        page.wait_for_selector("#headline")
    assert page.wait_for_selector("#others").inner_text().endswith(": n2, n5.")
    links = page.eval_on_selector_all("#others a", "all => all.map(a => a.href)")
    assert links == ["https://n5.example:8008/ui"]


@pytest.mark.parametrize("path", ["/", "/upgrades/"])
def test_it_works_behind_a_proxy_that_keeps_the_host(open_page, node, url, path):
    with proxy(url, path, keeps_host=True) as address:
        page = open_page(address)
        page.wait_for_selector("dialog >> text=not for this machine")
        page.fill("[name=token]", "secret")
        page.keyboard.press("Enter")
        page.click("text=Hold the acting version")
        page.fill("[name=by]", "ann")
        page.fill("[name=reason]", "closing")
        page.keyboard.press("Enter")
        page.wait_for_selector(f"#done >> text={HELD}")
        page.context.close()
    assert node.asked == [SetHold("ann", "closing", 0)]


def test_it_names_the_header_that_a_proxy_must_keep(open_page, node, url):
    with proxy(url, "/upgrades/", keeps_host=False) as address:
        page = open_page(f"{address}ui#token=secret")
        page.click("text=Hold the acting version")
        page.fill("[name=by]", "ann")
        page.fill("[name=reason]", "closing")
        page.keyboard.press("Enter")
        page.wait_for_selector("dialog >> text=proxy_set_header Host $http_host")
        page.context.close()
    assert node.asked == []


def failed_everywhere(node, count):
    """The installation has failed on all nodes but one, for the same reason."""
    names = [f"n{number}" for number in range(2, count + 2)]
    turns = tuple(replace(TURN, id=f"4.{20 + at}", node=name) for at, name in enumerate(names))
    members = {
        turn.node: replace(MEMBERS["n2"], id=turn.node, turn_progress=replace(FAILED, turn=turn.id))
        for turn in turns
    }
    record = replace(RECORD, rollout=replace(ROLLOUT, turns=turns))
    node.knows(record=record, members={"n1": MEMBERS["n1"], **members})
    found = tuple(find_blockers(node.the_report.snapshot, NOW_MS))
    node.the_report = replace(node.the_report, blockers=found)


def test_it_says_first_that_somebody_is_needed(open_page, node, url):
    node.the_report = replace(node.the_report, blockers=())
    page = open_page(f"{url}/ui#token=secret")
    page.wait_for_selector("#headline.well >> text=All is well")
    assert page.title() == "web - peerupgrade"
    failed_everywhere(node, 40)
    page.wait_for_selector("#headline.urgent >> text=failed on n2, n3, n4, n5, n6 and 35 more")
    assert page.title() == "! web - peerupgrade"
    assert text(page).count("no room") == 1  # equal errors are told once
    assert page.locator(".cells .urgent").count() == 40
    assert page.locator("#banner button").all_inner_texts() == [
        "Retry the failed step on 40 nodes",
        "Skip 40 nodes",
        "Roll back all nodes",
    ]


@pytest.mark.parametrize("scope", [Scope.ADMIN, Scope.OPERATE])
def test_roll_back_is_one_step_away(open_page, node, scope):
    knows(node)
    with serving(node, others=[Token(b"own", scope, "ann")]) as (url, _):
        page = open_page(f"{url}/ui#token=own")
        page.click("button:has-text('Roll back')")
        page.fill("[name=by]", "ann")
        page.fill("[name=reason]", "broken")
        page.click("dialog button.main")
        page.wait_for_selector("#done:not(:empty)")
        page.context.close()
    (asked,) = node.asked
    assert asked.named == NamedRollout(ROLLOUT.id, "running")
    if scope is Scope.ADMIN:
        assert (type(asked.command), str(asked.command.version)) == (StartDowngrade, "1.0")
    else:
        assert asked.command == AbortRollout("ann (ann)", "broken", rollback=True)


def test_after_an_upgrade_of_containers_an_admin_can_lower_the_version(open_page, node):
    new = {"installed": AT_2.acting, "operating": AT_2.acting, "ephemeral": True}
    record = replace(AT_2, completion=replace(AT_2.completion, before="1.0", version="2.0"))
    members = {name: replace(one, **new) for name, one in MEMBERS.items()}
    node.knows(record=record, members=members, slots={})
    node.the_report = replace(node.the_report, blockers=())
    with serving(node, others=[Token(b"operating", Scope.OPERATE, "ci")]) as (url, _):
        page = open_page(f"{url}/ui#token=operating")
        page.wait_for_selector("text=Hold the acting version")
        assert "Roll back" not in text(page)
        page.goto(f"{url}/ui#token=secret")
        page.click("text=Roll back all nodes")
        page.wait_for_selector(".preview >> text=You deploy 1.0 with the platform")
        submit(page)
        page.wait_for_selector("#done >> text=The acting version is being lowered")
        page.context.close()
    lower = RequestDowngrade(RECORD.acting, "ann", "closing")
    assert node.asked == [ForRollout(NamedRollout("", "ended"), lower)]


def test_without_scripts_there_is_a_plain_status(open_page, url):
    page = open_page(f"{url}/ui", java_script_enabled=False, extra_http_headers=BEARER)
    page.click("text=The status without it")
    assert "acting version 1.0" in " ".join(page.inner_text("main").split())
    assert "n2 has 1.0 installed" in page.inner_text("main")


def test_the_page_is_small_and_may_load_nothing_else(url):
    assert sum(len(asset(name)) for name in ("page.html", "app.js", "app.css")) < 150_000
    with urllib.request.urlopen(f"{url}/ui") as response:
        policy = response.headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert "unsafe" not in policy


@pytest.mark.trial
def test_a_page_that_stays_open_does_not_grow(open_page, node, url):
    def used_after(changes):
        page = open_page(f"{url}/ui", extra_http_headers=BEARER)
        for number in range(changes):
            node.knows(members={**MEMBERS, "n2": replace(MEMBERS["n2"], failure=f"try {number}")})
            page.get_by_text(f"try {number}").first.wait_for()
        browser = page.context.new_cdp_session(page)
        browser.send("Performance.enable")
        # A page that draws between the collection and the count has new garbage.
        browser.send("Emulation.setScriptExecutionDisabled", {"value": True})
        browser.send("HeapProfiler.collectGarbage")
        metrics = browser.send("Performance.getMetrics")["metrics"]
        found = {one["name"]: one["value"] for one in metrics}
        return [found[name] for name in ("Nodes", "JSEventListeners", "JSHeapUsedSize")]

    for early, late in zip(used_after(20), used_after(220), strict=True):
        assert late < early * 1.2


def test_a_rollout_is_drawn(open_page, node, url):
    def entry(at_s, kind, inputs=""):
        known = {"by": "n1", "epoch": "4", "revision": "13", "before": "1.0", "after": "1.0"}
        at_ms = NOW_MS - 60_000 + at_s * 1000
        return {"id": f"{at_ms}-0", "at_ms": str(at_ms), "kind": kind, "inputs": inputs, **known}

    took = "n1: undrain ended; took: n1 drain 2.0 s, install 8.0 s"
    found = [entry(0, "rollout to 2.0"), entry(1, "turn given", "n1 has 1.0; n2 has 1.0")]
    node.entries = [*found, entry(11, "turn ended", took)][::-1]
    knows(node)
    page = open_page(f"{url}/ui#rollout", extra_http_headers=BEARER)
    page.wait_for_selector("img.timeline")
    page.eval_on_selector("img.timeline", "image => image.decode()")  # fails if it cannot be shown
    with page.expect_download() as download:
        page.click("text=Save the picture")
    picture = ET.parse(download.value.path()).getroot()
    drawn = [one.get("fill") for one in picture.iter("{http://www.w3.org/2000/svg}rect")]
    assert download.value.suggested_filename == "rollout.svg"
    texts = list(picture.itertext())
    assert "web: rollout to 2.0" in texts
    assert any(text.startswith("2 nodes, in progress, 2026-05-28") for text in texts)
    for step in ("drain", "install", "failed"):
        assert drawn.count(COLOURS[step]) == 2, step  # in the legend and in the row of a node


def test_a_long_reason_does_not_break_the_words_beside_it(open_page, url):
    entry = {"id": "1-0", "kind": "held", "by": "deployment", "inputs": "a long reason " * 60}
    entry |= {"shown_by": entry["by"], "shown_inputs": entry["inputs"]}
    page = open_page(f"{url}/ui")
    page.route("**/v1/history*", lambda route: route.fulfill(json={"entries": [entry]}))
    page.click("text=History")
    page.click("text=show all")
    page.wait_for_selector(f"text={entry['inputs']}")
    assert page.evaluate(BROKEN_WORDS) == []


@pytest.mark.parametrize(("status", "words"), [(502, "status 502"), (401, "header Authorization")])
def test_an_error_of_a_proxy_is_explained(open_page, url, status, words):
    page = open_page(f"{url}/ui")
    page.route("**/v1/board", lambda route: route.fulfill(status=status, body="<html>"))
    page.reload()
    page.wait_for_selector(f"#connection:has-text('{words}')")


def test_without_its_node_it_does_not_claim_to_know_the_state(open_page, node):
    with serving(node) as (url, _):
        page = open_page(f"{url}/ui")
        page.wait_for_selector("#headline")
    page.wait_for_selector("#headline:has-text('not known')")
