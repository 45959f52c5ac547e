"""The guide is complete, and its links lead somewhere, in the repository and in a browser."""

import ast
import os
import re
from functools import cache
from html.parser import HTMLParser

import pytest

import peerupgrade
import peerupgrade.testing
from peerupgrade.guide import contents, heading_id, page, topics
from peerupgrade.guide.html import html_page
from scripts._reference.command_list import index
from scripts._reference.library import IMPORTED
from scripts._reference.tables import TABLES, with_tables
from tests.guide.blocks import PAGES, ROOT, blocks
from tests.sim.checks.coverage import INVARIANTS


def prose(name):
    """Return a page without its code blocks."""
    return re.sub(r"^```.*?^```", "", PAGES[name].read_text(), flags=re.MULTILINE | re.DOTALL)


def test_the_contents_name_every_page_once():
    listed = [name for names in contents().values() for name in names]
    assert sorted([*listed, "index"]) == list(topics())


def test_the_starter_for_hosts_is_short():
    assert len(page("start-hosts").split()) <= 1000


def test_the_reference_has_the_whole_public_library():
    exported = {*peerupgrade.__all__} - {"__version__"}
    errors = {name for name in exported if name.endswith("Error")}
    assert set(IMPORTED["peerupgrade"]) == exported - errors
    assert set(IMPORTED["peerupgrade.testing"]) == {*peerupgrade.testing.__all__} - {"Release"}
    methods = [name for name in vars(peerupgrade.Node) if not name.startswith("_")]
    assert [name for name in methods if f"### `Node.{name}`" not in page("library")] == []


@pytest.mark.parametrize("name", PAGES)
def test_links_lead_somewhere(name):
    for link in re.findall(r"\]\(([^)]+)\)", prose(name)):
        if "://" not in link:
            file, _, heading = link.partition("#")
            target = PAGES[name].parent / file if file else PAGES[name]
            assert target.exists(), link
            headings = re.findall(r"^#+ (.*)", target.read_text(), re.MULTILINE) if heading else []
            assert not heading or heading in map(heading_id, headings), link


@pytest.mark.parametrize("name", PAGES)
def test_tables_are_as_the_code_has_them(name):
    text = PAGES[name].read_text()
    assert with_tables(text) == text, "run scripts/reference"


def test_the_list_of_commands_is_as_the_code_has_it():
    shipped = ROOT / "peerupgrade" / "cli" / "commands.json"
    assert shipped.read_bytes() == index(), "run scripts/reference"


def test_every_table_is_in_the_guide():
    text = "".join(path.read_text() for path in PAGES.values())
    assert [name for name in TABLES if f"<!-- table: {name} -->" not in text] == []


def test_the_first_commands_of_the_readme_are_executable():
    commands, *_ = blocks("README")
    for command in commands.text.splitlines():
        assert os.access(ROOT / command.split()[0], os.X_OK)


@pytest.mark.parametrize(
    "path", [PAGES["architecture"], ROOT / ".github/CONTRIBUTING.md"], ids=lambda path: path.stem
)
def test_the_pages_for_contributors_name_files_that_exist(path):
    named = set(re.findall(r"`([a-z_/]+/[a-z_/.]*|[a-z_]+\.py)`", path.read_text())) - {"dist/"}
    places = (ROOT, ROOT / "peerupgrade")
    assert [one for one in named if not any((place / one).exists() for place in places)] == []


def test_the_paths_through_the_code_name_what_is_in_their_files():
    named = re.findall(r"`([a-z_/]+\.py)`\s+\(`(\w+)`\)", page("architecture"))
    assert named
    for file, name in named:
        assert re.search(rf"\b{name}\(", (ROOT / "peerupgrade" / file).read_text()), (file, name)


def test_the_troubleshooting_page_quotes_messages_of_the_code():
    texts = []
    for path in (ROOT / "peerupgrade").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.JoinedStr):
                parts = (one.value if isinstance(one, ast.Constant) else "*" for one in node.values)
                texts.append("".join(parts))
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                texts.append(node.value)
    known = "\n".join(texts)
    for quote in re.findall(r'"([^"]+)"\*\*', " ".join(prose("troubleshooting").split())):
        assert re.sub(r"\d(\.\d)?|\.\.\.", "*", quote) in known, quote


# --- in a browser ---------------------------------------------------------------------------------


class Document(HTMLParser):
    """The addresses that a document links to, and those that it loads."""

    def __init__(self, text):
        super().__init__()
        self.links, self.loaded, self.ids = [], [], []
        self.feed(text)

    def handle_starttag(self, tag, attributes):
        given = dict(attributes)
        self.ids.append(given.get("id"))
        if tag == "a":
            self.links.append(given["href"])
        elif "src" in given or tag in ("link", "script", "iframe"):
            self.loaded.append(given.get("src", tag))


@cache
def document(topic):
    return Document(html_page(topic))


@pytest.mark.parametrize("topic", topics())
def test_a_page_for_browsers_loads_nothing_and_links_to_pages(topic):
    shown = document(topic)
    assert all(address.startswith("data:image/") for address in shown.loaded)
    for link in shown.links:
        if "://" not in link:
            target, _, heading = link.partition("#")
            assert target in ("", "../ui", *topics())
            assert not heading or heading in document(target or topic).ids


def test_the_page_is_markdown_with_its_marks_removed():
    assert page("errors").startswith("# ")
    assert "<!--" not in "".join(map(page, topics()))
    with pytest.raises(peerupgrade.NotFoundError, match="has no page 'nonsense'"):
        page("nonsense")
    with pytest.raises(peerupgrade.NotFoundError, match="did you mean errors"):
        page("error")


def test_the_invariants_are_those_that_the_simulator_checks():
    rows = re.findall(r"^\| (S\d+) \|", page("rules"), re.MULTILINE)
    assert rows == [name.partition(" ")[0] for name in INVARIANTS]


def test_every_rule_says_what_goes_wrong_without_it():
    rows = re.findall(r"^\| R\d.*", page("rules"), re.MULTILINE)
    assert {len(row.strip("| ").split(" | ")) for row in rows} == {3}
