"""The guide stays short enough for one person to keep it true."""

import re

from tests.guide.blocks import GUIDE

LINES_MAX = 2300
COLUMNS_MAX = 105
_GENERATED = re.compile(r"^<!-- table: .*?^<!-- end -->\n", re.MULTILINE | re.DOTALL)
_CODE = re.compile(r"^```.*?^```\n", re.MULTILINE | re.DOTALL)


def hand_written():
    """Return each page without the parts that `scripts/reference` writes."""
    return {path.stem: _GENERATED.sub("", path.read_text()) for path in sorted(GUIDE.glob("*.md"))}


def test_the_guide_is_short():
    """Blank lines and examples count, too."""
    lines = {page: len(text.splitlines()) for page, text in hand_written().items()}
    total = sum(lines.values())
    assert total <= LINES_MAX, f"{total} hand-written lines: {lines}"


def test_paragraphs_are_wrapped():
    """Otherwise the number of lines would say nothing. Tables and pictures cannot be wrapped."""
    lines = (line for text in hand_written().values() for line in _CODE.sub("", text).splitlines())
    assert [one for one in lines if len(one) > COLUMNS_MAX and one[0] not in "|!"] == []
