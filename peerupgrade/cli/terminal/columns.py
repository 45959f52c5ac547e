"""Arranges texts in columns without breaking a name, an address or a command."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import zip_longest

from rich.cells import cell_len, set_cell_size

UNBROKEN = "\0"  # stands for a space at which a line must not wrap
_GAP = "  "
_COLUMN_MIN = 16  # narrower ones are hard to read


def in_columns(rows: Sequence[Sequence[str]], width: int | None) -> Iterator[list[list[str]]]:
    """Yield the lines of each row, as cells that are padded to the widths of their columns.

    Cells wrap only at spaces, and never if `width` is None. If the words do not fit even so, the
    lines stay too long: a terminal wraps those itself, and they can still be copied whole.
    """
    widths = _widths(rows, width)
    for row in rows:
        cells = [_wrapped(cell, size) for cell, size in zip(row, widths, strict=True)]
        yield [
            [set_cell_size(text, size) + _GAP for text, size in zip(line, widths, strict=True)]
            for line in zip_longest(*cells, fillvalue="")
        ]


def _widths(rows: Sequence[Sequence[str]], width: int | None) -> list[int]:
    columns = [
        [line.replace(UNBROKEN, "_") for cell in column for line in cell.split("\n")]
        for column in zip(*rows, strict=True)
    ]
    widths = [max(map(cell_len, column)) for column in columns]
    if width is None:
        return widths
    # The last column has the longest texts, so it wraps first.
    for at, column in reversed(list(enumerate(columns))):
        excess = max(0, sum(widths) + len(_GAP) * (len(widths) - 1) - width)
        longest_word = max(cell_len(word) for line in column for word in line.split(" "))
        widths[at] = max(widths[at] - excess, min(widths[at], _COLUMN_MIN), longest_word)
    return widths


def _wrapped(cell: str, width: int) -> list[str]:
    lines: list[str] = []
    for paragraph in cell.split("\n"):
        first, *others = (word.replace(UNBROKEN, " ") for word in paragraph.split(" "))
        lines.append(first)
        for word in others:
            if cell_len(lines[-1]) + 1 + cell_len(word) <= width:
                lines[-1] += f" {word}"
            else:
                lines.append(word)
    return lines
