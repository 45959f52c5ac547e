"""The live page in a real browser."""

import shutil
import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).parents[1]))

CHROMIUM = shutil.which("chromium")


@pytest.fixture(scope="module")
def browser():
    """A browser; its event loop runs until the end of the module, and would disturb other tests."""
    if CHROMIUM is None:
        pytest.skip("chromium is not installed")
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        names = ["--host-resolver-rules=MAP upgrades.example 127.0.0.1"]
        running = playwright.chromium.launch(executable_path=CHROMIUM, args=names)
        yield running
        running.close()


def _is_expected(said):
    """The browser reports each answer that is an error, and a node that has gone."""
    return said.startswith("Failed to load resource")


@pytest.fixture
def open_page(browser):
    """Opens pages that must load nothing from elsewhere and must not complain."""
    contexts, complaints = [], []

    def open_one(address, **options):
        contexts.append(browser.new_context(**options))
        page = contexts[-1].new_page()
        origin = "/".join(address.split("/")[:3])
        page.on("console", lambda said: _is_expected(said.text) or complaints.append(said.text))
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.on(
            "request",
            lambda request: (
                request.url.startswith((origin, "data:", "blob:"))
                or complaints.append(f"it asks for {request.url}")
            ),
        )
        page.goto(address)
        return page

    yield open_one
    for context in contexts:
        context.close()
    assert complaints == []
