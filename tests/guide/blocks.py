"""The pages of the guide and their code blocks."""

import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from markdown_it import MarkdownIt

ROOT = Path(__file__).parents[2]
GUIDE = ROOT / "peerupgrade" / "guide"
PAGES = {"README": ROOT / "README.md"} | {path.stem: path for path in sorted(GUIDE.glob("*.md"))}
# Page -> directory with the programs that it refers to, instead of showing them.
_EXAMPLES = {"frameworks": ROOT / "tests" / "examples" / "frameworks"}
_FILE = re.compile(r"# ([\w.-]+\.\w+)\n")


@dataclass(frozen=True)
class Block:
    """A code block."""

    language: str
    text: str

    @property
    def file(self):
        """The name in its first line, if the reader saves the block as a file."""
        found = _FILE.match(self.text)
        return found[1] if found else ""


@cache
def blocks(page):
    """Return the code blocks of a page, in order, then the programs that it refers to."""
    tokens = MarkdownIt("commonmark").disable("inline").parse(PAGES[page].read_text())
    shown = [Block(token.info, token.content) for token in tokens if token.type == "fence"]
    files = sorted(_EXAMPLES[page].glob("*.py")) if page in _EXAMPLES else []
    return (*shown, *(Block("python", f"# {file.name}\n{file.read_text()}") for file in files))
