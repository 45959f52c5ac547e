"""Makes chat programs show a text as it is: without mentions, links or formatting.

Notifications quote people and programs, such as the reason of a pause or the traceback of a crashed
release. Slack, Mattermost, Discord and Google Chat each have a markup of their own, and not all of
them have an escape character. All have code spans, though. So every word that one of them could
interpret becomes a code span, and the words around it remain ordinary text.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

_MARKUP = re.compile(
    r"[*_~\[\]<>@#|\\$]"  # emphasis, links, mentions, headings, tables, formulas
    r"|://|\w\.[^\W\d]{2}"  # URLs and host names, which become links by themselves
    r"|:[\w+-]+:|^[:;]"  # emojis
)
_BEGINS_BLOCK = re.compile(r"[-+=]|\d+[.)]$")  # lists and headings, at the start of a line
_CUT = "…"


def literal(text: str, chars_max: int) -> str:
    """Quote a text so that chat programs interpret no markup in it, and cut it to `chars_max`."""
    quoted = ""
    for space, word, quote in _words(text):
        room = chars_max - len(quoted) - len(space) - 2 * len(quote) - len(_CUT)
        if len(word) > room:  # a cut code span would be no code span
            return quoted + (f"{space}{quote}{word[:room]}{quote}" if room > 0 else "") + _CUT
        quoted += f"{space}{quote}{word}{quote}"
    return quoted


def _words(text: str) -> Iterator[tuple[str, str, str]]:
    """Split a text into words for escaping, and yield three strings for each word.

    They are the white space before the word, the word itself, and a backtick if a chat program
    might read the word as markup, or else "".
    """
    space = ""
    for line in text.replace("`", "'").splitlines():  # a backtick would end the code span
        for place, word in enumerate(line.split()):
            is_markup = _MARKUP.search(word) or (place == 0 and _BEGINS_BLOCK.match(word))
            yield space, word, "`" if is_markup else ""
            space = " "
        space = "\n"
