"""Finds a program's own message in the output with which it has failed.

The end of the output is often a stack trace. Its frames say nothing to an operator, and the message
stands after them in Python, but before them in Java, Node.js, Go, Rust, Ruby, PHP and .NET. So the
frames are dropped, and the last lines that remain are quoted. The whole output stays in the log.
"""

from __future__ import annotations

import re

_LINES_MAX = 3
_CHARS_MAX = 240
_FRAME = re.compile(
    r"""
    \s+File\ ".*",\ line\ \d+.*                          # Python
    | \s+at\ .*(\)|:\d+|:line\ \d+)(\ \{)?                # Java, Node.js, .NET, Rust
    | \s+\.\.\.\ \d+\ (more|common\ frames\ omitted)      # Java
    | \s+from\ \S+:\d+:in\ .*                             # Ruby
    | goroutine\ \d+\ \[.*\]: | \t\S+\.go:\d+.*           # Go
    | \#\d+\ (\S+\(\d+\):\ .*|\{main\})                   # PHP
    | stack\ backtrace: | note:\ .*RUST_BACKTRACE.*       # Rust
    """,
    re.VERBOSE,
)
# Runtimes print these lines around their frames.
_AROUND_FRAMES = re.compile(
    r"Traceback \(most recent call last\):|Stack trace:|Node\.js v[\d.]+|exit status \d+|\}"
    r"|created by \S+.*|[\w./*()-]+\.[\w\[\].]+\(.*\)"
)


def program_message(output: str) -> str:
    """Return the error message in a failed program's output as one short line, or "" if silent."""
    lines = [line.rstrip() for line in output.splitlines() if line.strip()]
    frames = [at for at, line in enumerate(lines) if _FRAME.fullmatch(line)]
    said = _beside_frames(lines, frames[-1]) if frames else []
    if said:  # an exception begins with what matters
        text = " | ".join(line.strip() for line in said[:_LINES_MAX])
        return text if len(text) <= _CHARS_MAX else f"{text[:_CHARS_MAX]}..."
    text = " | ".join(line.strip() for line in lines[-_LINES_MAX:])
    return text if len(text) <= _CHARS_MAX else f"...{text[-_CHARS_MAX:]}"


def _beside_frames(lines: list[str], last_frame: int) -> list[str]:
    """Return the lines of a program's output that state the error of its last stack trace.

    These are the message lines after the trace or, if there are none, the last message line before
    it. `last_frame` is the index of the last line that is a stack frame.
    """
    after = [line for line in lines[last_frame:] if _is_message(line)]
    return after or [line for line in lines[:last_frame] if _is_message(line)][-1:]


def _is_message(line: str) -> bool:
    """True unless a line is a stack frame, indented, or boilerplate around a stack trace."""
    return not (line[0].isspace() or _FRAME.fullmatch(line) or _AROUND_FRAMES.fullmatch(line))


def and_printed(output: str) -> str:
    """Return ` and printed "MESSAGE"` for a failed program's output, or "" if there is none."""
    message = program_message(output)
    return f' and printed "{message}"' if message else ""
