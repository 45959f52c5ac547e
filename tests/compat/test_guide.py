"""Old pages of the guide lead to the sections that have their text today."""

import re
import zipfile

import pytest
from aiohttp.test_utils import TestClient, TestServer

from peerupgrade.adapters.compat.guide import SECTIONS
from peerupgrade.api.server import make_app
from peerupgrade.cli.look_up.guide import guide
from peerupgrade.errors import NotFoundError
from peerupgrade.guide import heading_id, page, section, topics
from tests.support.releases import DIRECTORY


@pytest.mark.parametrize("old", SECTIONS)
def test_the_command_shows_the_section(old, capsys):
    assert old not in topics()
    topic, _, heading = SECTIONS[old].partition("#")
    guide(old)
    shown = capsys.readouterr()
    assert shown.out.strip() in page(topic)
    assert heading_id(shown.out.partition("\n")[0].lstrip("# ")) == heading
    assert shown.err.endswith(f": peerupgrade guide {topic}\n")


@pytest.mark.asyncio
async def test_a_node_leads_browsers_to_the_section():
    async with TestClient(TestServer(make_app(None, (), loopback=True))) as browser:
        for old, place in SECTIONS.items():
            response = await browser.get(f"/guide/{old}")
            topic, _, heading = place.partition("#")
            assert (response.status, response.url.path) == (200, f"/guide/{topic}")
            assert response.history[0].headers["Location"] == place
            assert f'id="{heading}"' in await response.text()


def test_a_section_ends_at_the_next_heading_of_its_level():
    text = section("store", "partitions")
    assert "### When a server fails" in text
    assert "## Gossip" not in text
    with pytest.raises(NotFoundError, match="the page store has no section 'nonsense'"):
        section("store", "nonsense")


@pytest.mark.parametrize("wheel", sorted(DIRECTORY.glob("*/*.whl")), ids=lambda one: one.name)
@pytest.mark.asyncio
async def test_links_to_pages_and_headings_of_a_release_still_arrive(wheel):
    """The changelog is exempt: its headings change with every release."""
    pages = zipfile.Path(wheel, "peerupgrade/guide/").iterdir()
    before = {one.stem: one.read_text("utf-8") for one in pages if one.suffix == ".md"}
    del before["changelog"]
    lost = []
    async with TestClient(TestServer(make_app(None, (), loopback=True))) as browser:
        for topic, text in before.items():
            response = await browser.get(f"/guide/{topic}")
            assert response.status == 200, topic
            if not response.history:  # otherwise, the redirect has named a section
                names = re.findall(r' id="([^"]+)"', await response.text())
                headings = map(heading_id, re.findall(r"^##+ (.*)", text, re.MULTILINE))
                lost += [f"{topic}#{one}" for one in headings if one not in names]
    assert lost == [], "add them to HEADINGS in compat/guide.py"
