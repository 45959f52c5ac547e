"""What the reader of a starter does by hand: copies words from the page, and edits templates."""

from tests.guide.blocks import PAGES


def prose(page):
    return " ".join(PAGES[page].read_text().split())


def quoted_from(page, words):
    """Return words that the page has in its prose."""
    assert f"`{words}`" in prose(page)
    return words


def edit(file, old, new):
    """Change the lines of a template that have `old`, all of which must be marked."""
    lines = [line for line in file.read_text().splitlines() if old in line]
    assert lines
    assert all("# CHANGE" in line for line in lines)
    file.write_text(file.read_text().replace(old, new))


def append(file, *texts):
    with file.open("a") as opened:
        opened.write("\n".join(("", *texts, "")))
