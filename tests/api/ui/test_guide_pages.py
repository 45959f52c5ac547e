"""The guide in a browser: it has a menu and highlighted code, and cuts no line."""

import pytest

from peerupgrade.guide import contents, page_title, topics
from tests.api.fake_node import FakeNode, serving

# The beginnings of the texts that reach beyond their box, or beyond the window.
CUT = """() => [...document.querySelectorAll("main, main *")]
  .filter((one) => one.getBoundingClientRect().right > innerWidth
    || (one.clientWidth && one.scrollWidth > one.clientWidth + 1))
  .map((one) => one.textContent.slice(0, 60)).slice(0, 3)"""


@pytest.fixture(scope="module")
def url():
    with serving(FakeNode()) as (address, _):
        yield address


@pytest.mark.trial
def test_no_page_cuts_a_line(open_page, url):
    page, cut = open_page(f"{url}/guide"), {}
    for topic in topics():
        page.goto(f"{url}/guide/{topic}")
        for width in (360, 1024):
            page.set_viewport_size({"width": width, "height": 800})
            cut[topic, width] = page.evaluate(CUT)
    assert {place: texts for place, texts in cut.items() if texts} == {}


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_the_menu_leads_to_a_legible_page_with_coloured_code(open_page, url, scheme):
    from axe_playwright_python.sync_playwright import Axe

    page = open_page(f"{url}/guide", color_scheme=scheme)
    listed = [page_title(name) for names in contents().values() for name in names]
    assert page.locator("nav a").all_inner_texts() == listed
    page.click("nav >> text=Run a node inside a Python program")
    page.click("nav >> text=The one rule")
    assert page.url.endswith("/guide/embedding#the-one-rule")
    colours = page.eval_on_selector_all("pre *", "all => all.map(e => getComputedStyle(e).color)")
    assert len(set(colours)) >= 4
    assert [one["id"] for one in Axe().run(page).response["violations"]] == []


def test_the_keyboard_alone_leads_from_a_search_to_its_section(open_page, url):
    page = open_page(f"{url}/guide", viewport={"width": 1280, "height": 800})
    for _ in range(2):
        page.keyboard.press("Tab")
    page.keyboard.type("retire host\n")
    page.wait_for_url("**/guide/index?search=retire+host")
    assert page.input_value("[type=search]") == "retire host"
    for key in (*["Tab"] * 5, "Enter"):
        page.keyboard.press(key)
    page.wait_for_url("**/guide/deploy#retire-a-host")
