"""An upgrade of real agents from the live page alone.

Environment: PAGE_NODES, number of agents (default 6).
"""

import asyncio
import os
import shutil
import signal

import pytest
import pytest_asyncio

from peerupgrade.api.discovery import find
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import eventually
from tests.acceptance.test_rollout import commands

pytestmark = pytest.mark.asyncio

_NODES = int(os.environ.get("PAGE_NODES", "6"))
_WITHIN_MS = 300_000


@pytest_asyncio.fixture
async def page():
    chromium = shutil.which("chromium")
    if chromium is None:
        pytest.skip("chromium is not installed")
    from playwright.async_api import async_playwright

    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=chromium)
        made = await browser.new_page()
        made.set_default_timeout(_WITHIN_MS)
        yield made
        print(await made.inner_text("body"))  # shown if the test fails
        await browser.close()


async def act(page, button, **fields):
    """Do something as an operator does: press a button, give reasons, confirm."""
    await page.click(f"button:has-text('{button}')")
    for name, value in {"by": "ann", "reason": "release day", **fields}.items():
        field = page.locator(f"dialog [name='{name}']")
        await (field.check() if value is True else field.fill(value))
    await page.click("dialog button.main")
    await page.wait_for_selector("dialog[open]", state="detached")


async def table(page):
    """Return the cells of the first table."""
    return await page.eval_on_selector_all(
        "main table:first-of-type tbody tr",
        "rows => rows.map(row => [...row.cells].map(cell => cell.innerText))",
    )


async def test_an_upgrade_is_run_understood_and_finished_on_the_page(agents, store, page):
    names = [f"n{number}" for number in range(1, _NODES + 1)]
    fixed, version = agents.directory / "fixed", agents.directory / "n2.version"
    install = f"test -e {fixed} || {{ echo no space left; exit 1; }}; echo 2.0 > {version}"
    broken = {"n2": {"install_command": f"sh -c '{install}'"}}
    for name in names:
        steps = commands(agents, name, **broken.get(name, {}))
        agents.start(name, bootstrap_expect=str(_NODES), **steps)
    await agents.formed(*names)
    (asked,) = [one for one in find() if one.name == "n1"]
    await page.goto(f"{asked.url}/ui#token={asked.token}")

    how = {"strategy.budget": "2", "strategy.soak_s": "0", "strategy.on_unhealthy": True}
    await act(page, "Start a rollout", version="2.0", **how)
    await page.click("nav >> text=Rollout")
    await page.wait_for_selector("#banner.urgent:has-text('n2') >> text=no space left")

    # Meanwhile the master dies, and the store does not answer for a while.
    _, status, _ = await agents.ask("n1", "status")
    if status["master"] != "n1":
        agents.signal(status["master"], signal.SIGKILL)
        agents.start(status["master"], **commands(agents, status["master"]))
    os.kill(store.pid, signal.SIGSTOP)
    await page.wait_for_selector("#connection.lost >> text=the store does not answer")
    os.kill(store.pid, signal.SIGCONT)
    await page.wait_for_selector("#connection:not(.lost)")

    fixed.touch()
    await act(page, "Retry the failed step: n2")
    await page.wait_for_selector("text=No rollout is in progress")
    await page.click("nav >> text=Now")
    await page.wait_for_selector("div:has(dt:text-is('Acting version')) dd:text-is('2.0')")

    async def as_the_api_says():
        code, answer, _ = await agents.ask("n3", "members")
        assert code == ExitCode.OK
        listed = [
            [one["name"], one["zone"] or "-", one["installed"], one["operating"], one["state"]]
            for one in answer["members"]
        ]
        await asyncio.sleep(1.5)  # the page follows within a second
        return [row[:5] for row in await table(page)] == listed

    await eventually(as_the_api_says)
    await page.click("nav >> text=History")
    await page.wait_for_selector("td >> text=release day")
