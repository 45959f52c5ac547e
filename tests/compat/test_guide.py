"""Old pages of the guide lead to the sections that have their text today."""

import re
import zipfile
from collections import defaultdict
from itertools import chain
from pathlib import Path

import pytest
from aiohttp.test_utils import TestClient, TestServer

from peerupgrade.adapters.compat.guide import HEADINGS, SECTIONS
from peerupgrade.api.server import make_app
from peerupgrade.cli.look_up.guide import guide
from peerupgrade.errors import NotFoundError
from peerupgrade.guide import heading_id, page, section, topics
from peerupgrade.guide.html import html_page
from tests.support.releases import RELEASES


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


def links_of(files):
    """Return a link to each page and heading of a release's guide, and those in its other texts."""
    links = set()
    for name, text in files.items():
        if found := re.fullmatch(r"peerupgrade/guide/([\w-]+)\.md", name):
            headings = re.findall(r"(?m)^#+ (.*)", re.sub(r"(?ms)^```.*?^```", "", text))
            # A link to the title needs no anchor, because a browser starts at the top.
            links |= {found[1], *(f"{found[1]}#{heading_id(one)}" for one in headings[1:])}
        else:
            joined = re.sub(r'"\n\s*f?"', "", text)  # a message may span several literals
            links.update(re.findall(r"peerupgrade guide ([a-z][\w-]+)", joined))
            links.update(map("".join, re.findall(r"guide/([\w-]+)\.md(#[\w-]+)?", joined)))
    return links - {"changelog#unreleased"}  # that section is always at the top, too


def released_links(release):
    if release.name == "0.1.0":  # its wheel was not kept
        return Path(__file__).with_name("links-0.1.0.txt").read_text().split()
    with zipfile.ZipFile(next(release.glob("*.whl"))) as wheel:
        return links_of({one: wheel.read(one).decode(errors="replace") for one in wheel.namelist()})


def test_links_are_found_in_pages_and_in_messages():
    files = {"peerupgrade/guide/a.md": "# A\n## B c", "x.py": '"peerupgrade guide"\n  " store"'}
    assert links_of(files) == {"a", "a#b-c", "store"}


@pytest.mark.asyncio
async def test_the_links_of_every_release_still_arrive():
    wanted = defaultdict(set)
    for release in RELEASES:
        for link in released_links(release):
            topic, *heading = link.split("#")
            wanted[topic].update(heading)
    lost = []
    async with TestClient(TestServer(make_app(None, (), loopback=True))) as browser:
        for topic, headings in wanted.items():
            response = await browser.get(f"/guide/{topic}")
            assert response.status == 200, f"add {topic} to SECTIONS in compat/guide.py"
            if not response.history:  # otherwise, the redirect has named a section
                names = re.findall(r' id="([^"]+)"', await response.text())
                lost += [f"{topic}#{one}" for one in sorted(headings) if one not in names]
    assert not lost, f"add these to HEADINGS in compat/guide.py: {' '.join(lost)}"


def test_no_old_anchor_hides_a_heading_of_today():
    """A browser goes to the first of two equal anchors."""
    hidden = [
        f"{topic}#{old}"
        for topic, headings in HEADINGS.items()
        for old in chain(*headings.values())
        if f' id="{old}"' in html_page(topic)
    ]
    assert not hidden
