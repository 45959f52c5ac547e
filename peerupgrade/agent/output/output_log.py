"""The newest output of the program and of the steps, for operators.

Theory of operation: lines are kept in memory, and appended to a file so that the next agent has
them, too. The time of a line in microseconds is its id, which is unique and ascends across
restarts. If the disk is full, the lines are only missing from the file.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from threading import Lock

from peerupgrade.adapters.clock import unix_ms
from peerupgrade.api.node_output import OutputLine
from peerupgrade.base.reading import bounded
from peerupgrade.base.wording.secrecy import masked

_FILE = "output.log"
_LINES_MAX = 2000
_LINE_CHARS_MAX = 2000
_FILE_BYTES_MAX = 2_000_000  # a larger file is rotated, and only one older file is kept


class OutputLog:
    """Keeps the latest lines that an agent's program and upgrade commands have printed.

    Operators read them through the HTTP API. Any thread may add lines.
    """

    def __init__(self) -> None:
        self._lines: deque[OutputLine] = deque(maxlen=_LINES_MAX)
        self._lock = Lock()
        self._path: Path | None = None

    def keep_in(self, directory: Path) -> None:
        """Keep the log in an existing directory from now on, and load what earlier agents saved."""
        with self._lock:
            self._path = directory / _FILE
            for path in (_earlier(self._path), self._path):
                with suppress(OSError), path.open("rb") as file:
                    end = bounded.file_end(file, bounded.FILE_BYTES_MAX)
                    for line in end.decode(errors="replace").splitlines():
                        with suppress(ValueError):  # cut off by a full disk
                            self._lines.append(_line_of(line))

    def add(self, source: str, text: str) -> None:
        """Add one or more lines of output to the log, with secrets masked.

        `source` is `program`, or the name of the setting whose command printed the text.
        """
        texts = [masked(line)[:_LINE_CHARS_MAX] for line in text.splitlines() if line.strip()]
        if not texts:
            return
        with self._lock:
            newest = self._lines[-1].id if self._lines else 0
            first = max(newest + 1, unix_ms() * 1000)
            lines = [OutputLine(id_, source, line) for id_, line in enumerate(texts, first)]
            self._lines.extend(lines)
            if self._path is not None:
                with suppress(OSError):
                    _append(self._path, lines)

    def newer(self, than: int, count: int) -> tuple[OutputLine, ...]:
        """Return up to `count` lines after the id `than`, oldest first; with 0, the last ones."""
        with self._lock:
            lines = list(self._lines)
        if not than:
            return tuple(lines[-count:])
        return tuple(line for line in lines if line.id > than)[:count]


def _append(path: Path, lines: Iterable[OutputLine]) -> None:
    with path.open("a", encoding="utf-8", errors="replace") as file:
        for line in lines:
            at = datetime.fromtimestamp(line.id / 1e6, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
            file.write(f"{at} {line.source} {line.text}\n")
        size_bytes = file.tell()
    if size_bytes > _FILE_BYTES_MAX:
        path.replace(_earlier(path))


def _earlier(path: Path) -> Path:
    return path.with_suffix(".log.1")


def _line_of(text: str) -> OutputLine:
    """Parse a line of the saved output log, or raise `ValueError`."""
    at, source, line = text.split(" ", 2)
    since = datetime.fromisoformat(at) - datetime(1970, 1, 1, tzinfo=UTC)
    return OutputLine(round(since.total_seconds() * 1e6), source, line)


OUTPUT_LOG = OutputLog()
