"""The live page with real agents and a real store, which freeze, restart and move on."""

import asyncio
import os
import shutil
import signal
from urllib.parse import urlsplit

import pytest
import pytest_asyncio

from peerupgrade.api.discovery import find
from peerupgrade.errors import ExitCode
from tests.acceptance.conftest import agents, forks, store, this_release  # noqa: F401
from tests.acceptance.test_rollout import ended, form
from tests.support.proxy import Proxy
from tests.support.waiting import WAIT_S

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def page():
    chromium = shutil.which("chromium")
    if chromium is None:
        pytest.skip("chromium is not installed")
    from playwright.async_api import async_playwright

    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=chromium)
        made, errors = await browser.new_page(), []
        made.on("pageerror", errors.append)
        made.set_default_timeout(WAIT_S * 1000)
        await made.clock.install()  # it runs, but a test can skip a time limit
        yield made
        print(await made.inner_text("body"))  # shown if the test fails
        await browser.close()
    assert errors == []


@pytest_asyncio.fixture
async def nodes(agents):  # noqa: F811
    await form(agents, "n1", "n2")
    return agents


def url_of(name):
    return next(one.url for one in find() if one.name == name)


async def printed_address(nodes, name):
    code, out, _ = await nodes.typed(name, "ui", "--print")
    assert code == ExitCode.OK
    return out.strip()


async def sign_in(page, nodes, name="n1"):
    await page.goto(await printed_address(nodes, name))
    await page.wait_for_selector("button:text-is('Hold the acting version')")


async def fill_in(page, button, **fields):
    await page.click(f"main button:text-is('{button}')")
    for name, value in {"by": "ann", "reason": "release day", **fields}.items():
        await page.fill(f"dialog [name='{name}']", value)


async def confirm(page):
    """Submit the dialog, and return what the page reports."""
    await page.click("dialog button.main")
    return await (await page.wait_for_selector("#done:not(:empty)")).inner_text()


async def skip_time_until(page, selector):
    while not await page.locator(selector).count():
        await page.clock.fast_forward(5000)
        await asyncio.sleep(0.1)


async def test_a_frozen_node_is_not_live_and_a_click_does_not_hang(nodes, page):
    await sign_in(page, nodes)
    await fill_in(page, "Hold the acting version")
    nodes.signal("n1", signal.SIGSTOP)
    await page.click("dialog button.main")
    assert await page.is_disabled("dialog button.main")
    async with asyncio.timeout(WAIT_S):
        await skip_time_until(page, "dialog .error:has-text('has not answered for 10 s')")
        assert "may still take effect" in await page.inner_text("dialog .error")
        await skip_time_until(page, "#connection:has-text('has not answered for 20 s')")
    assert "not known" in await page.inner_text("#headline")
    assert (await page.inner_text("#age")).endswith(" ago.")
    opacity = "table => getComputedStyle(table.closest('main > div')).opacity"
    assert float(await page.eval_on_selector("table", opacity)) < 1
    assert await page.locator("main button").count() == 0

    nodes.signal("n1", signal.SIGCONT)
    await page.wait_for_selector("#connection:text-is('Live from n1')")
    assert await page.eval_on_selector("table", opacity) == "1"


async def test_after_a_restart_it_leads_to_the_other_nodes_and_to_the_command(nodes, page):
    await sign_in(page, nodes)
    nodes.signal("n1", signal.SIGTERM)
    await page.wait_for_selector("#banner code:text-is('peerupgrade ui --print')")
    assert await page.get_attribute("#others a", "href") == f"{url_of('n2')}/ui"
    await page.click("#others a")
    await page.wait_for_selector("#connection:text-is('Live from n2')")

    # The stopped node is shown as `members` shows it.
    row = "tr:has(td:text-is('n1'))"
    await page.wait_for_selector(f"{row} td:text-matches('^away')")
    assert "n1    away" in await nodes.shown("n2", "members")
    assert "away" in await page.inner_text(".cells [data-key=n1]")

    await asyncio.to_thread(nodes.start, "n1")
    await nodes.formed("n1", "n2")
    await page.wait_for_selector(f"{row}:has-text('{urlsplit(url_of('n1')).netloc}')")
    await sign_in(page, nodes)


async def test_the_printed_address_works_through_a_tunnel_and_in_an_open_tab(nodes, page):
    address = await printed_address(nodes, "n1")
    port, token = urlsplit(address).port, address.partition("#token=")[2]
    async with Proxy(("127.0.0.1", port)) as tunnel:
        asked = []
        page.on("request", lambda request: asked.append(request.url))
        await page.goto(f"http://127.0.0.1:{tunnel.port}/ui#rollout")
        await page.click("header button:text-is('Enter a token')")
        await page.wait_for_selector("dialog code:text-is('peerupgrade ui --print --node n1')")
        await page.goto(address.replace(f":{port}/", f":{tunnel.port}/"))  # it loads nothing
        await page.wait_for_selector("button:text-is('Restart all nodes')")
        assert page.url.endswith("/ui#rollout")
        await page.click("nav >> text=Now")
        await fill_in(page, "Hold the acting version")
        assert await confirm(page) == "The acting version is held at 1.0 by ann."
        assert not any(token in url for url in asked)

        tunnel.hold()
        async with asyncio.timeout(WAIT_S):
            await skip_time_until(page, ".outdated")
        # The other node's port is not forwarded, so a link would lead nowhere.
        assert await page.inner_text("#others") == "Other nodes serve this page, too: n2."
        assert await page.locator("#others a").count() == 0


async def test_a_view_loads_again_after_the_store_was_paused(nodes, store, page):  # noqa: F811
    await sign_in(page, nodes)
    os.kill(store.pid, signal.SIGSTOP)
    try:
        await page.click("nav >> text=Raises")
        await page.wait_for_selector("#load-problem:has-text('Trying again')")
        await page.wait_for_selector("#age")
    finally:
        os.kill(store.pid, signal.SIGCONT)
    await page.wait_for_selector("text=The acting version has not risen yet")
    assert await page.locator("#load-problem").count() == 0


async def test_a_dialog_is_refused_for_a_later_rollout(nodes, page):
    start = ("upgrade", "start", "2.0", "--not-before", "2099-01-01")
    assert (await nodes.ask("n1", *start, "--by", "bob"))[0] == ExitCode.OK
    await sign_in(page, nodes)
    await fill_in(page, "Abort the rollout")
    assert (await page.inner_text("dialog .subject")).startswith("Upgrade to 2.0, started by bob")
    await nodes.ask("n1", "upgrade", "abort")
    await ended(nodes, "n1")
    assert (await nodes.ask("n1", *start, "--by", "eve"))[0] == ExitCode.OK

    await page.click("dialog button.main")
    await page.wait_for_selector("dialog .error:has-text('eve has started the rollout to 2.0')")
    assert not (await nodes.ask("n1", "upgrade", "status"))[1]["rollout"]["aborted"]

    await page.click("dialog >> text=Cancel")
    await page.click("nav >> text=Rollout")
    await page.wait_for_selector("dd:has-text('by eve')")
    for button, result in (("Pause", "paused"), ("Resume", "resumed"), ("Abort", "aborted")):
        await fill_in(page, f"{button} the rollout")
        assert await confirm(page) == f"The upgrade to 2.0 is {result}."


async def test_each_button_releases_the_holds_of_the_owner_that_it_names(nodes, page):
    await sign_in(page, nodes)
    await nodes.ask("n1", "hold", "--by", "eve", "--reason", "audit")
    await page.wait_for_selector(".holds")
    for by, reason in (("ann", "closing"), ("bob", "<b>backup</b>"), ("bob", "fair")):
        await fill_in(page, "Hold the acting version", by=by, reason=reason)
        await confirm(page)
    await page.wait_for_selector(".holds >> text=fair")
    assert await page.locator("main button:has-text('Release')").all_inner_texts() == [
        "Release the hold of eve",
        "Release the hold of ann",
        "Release the holds of bob",
    ]

    await fill_in(page, "Release the hold of eve")
    await nodes.ask("n1", "release", "--by", "eve")
    assert (await confirm(page)).startswith("Nothing was released, because eve has no hold.")

    await fill_in(page, "Release the holds of bob")  # by ann, who keeps her own
    assert await confirm(page) == (
        "2 holds are released. This has ended the hold of bob (<b>backup</b>). This has ended the"
        " hold of bob (fair). The version is still held by ann (closing)."
    )
    assert [one["by"] for one in (await nodes.ask("n1", "status"))[1]["holds"]] == ["ann"]


async def test_a_completed_upgrade_is_rolled_back_after_a_preview(nodes, page):
    await sign_in(page, nodes)
    assert await page.locator("text=Roll back").count() == 0
    await nodes.ask("n1", "upgrade", "start", "2.0", "--bake", "0s")
    await page.wait_for_selector("div:has(> dt:text-is('Data version')) dd:text-is('2.0')")
    await page.wait_for_selector("button:text-is('Start a rollout')")

    await fill_in(page, "Roll back all nodes")
    assert await page.input_value("[name=version]") == "1.0"
    await page.fill("[name=version]", "3.0")
    await page.wait_for_selector(".preview:has-text('no node has a newer version than 3.0')")
    assert await page.is_disabled("dialog button.main")
    await page.fill("[name=version]", "1.0")
    await page.wait_for_selector(".preview:has-text('behave as 1.0, no longer as 2.0')")
    assert (await nodes.ask("n1", "status"))[1]["acting"] == "2.0"

    # The preview holds only for the state from which it was made.
    await nodes.ask("n1", "upgrade", "start", "3.0", "--not-before", "2099-01-01")
    await page.click("dialog button.main")
    await page.wait_for_selector("dialog .error:has-text('meant for another rollout')")
    await page.click("dialog >> text=Cancel")
    await page.wait_for_selector("button:text-is('Abort the rollout')")
    await nodes.ask("n1", "upgrade", "abort")
    await page.wait_for_selector("button:text-is('Start a rollout')")

    await fill_in(page, "Roll back all nodes", version="1.0")
    assert await confirm(page) == "The rollback to 1.0 has started."
    await page.wait_for_selector("div:has(> dt:text-is('Acting version')) dd:text-is('1.0')")
