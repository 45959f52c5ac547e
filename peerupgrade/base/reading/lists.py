"""Splits the text of a variable or an option into the items of a list.

A list is JSON, or else commas separate its items. In a variable, spaces do so, too. Quotes around
an item, or around the value of a KEY=VALUE pair, keep it together. A comma needs no quotes where no
item can begin: between the hosts of a URL, or in `racks=a,b`.

If it is unclear where a value ends, as in `dn=CN=a,OU=b`, the text is refused.
"""

from __future__ import annotations

import json
import re

from peerupgrade.base.reading.texts import check_visible
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.errors import ConfigError

_KEY = r"""[^\s="',;]+="""
_ITEM = r"""(?=[^\s,])(?:
    (?P<key>{key})?(?P<quoted>"[^"]*"|'[^']*')(?=,|{end})
  | [\w+]+://.*?(?=,\s*["']?[\w+]+://|,*{end})
  | (?P<pair>{key})(?P<value>.*?)(?=,[\s,]*["']?{key}|,*{end})
  | .+?(?=,|{end})
)"""
_FLAGS = re.VERBOSE | re.DOTALL | re.ASCII
_IN_VARIABLE = re.compile(_ITEM.format(key=_KEY, end=r"(?:\s|$)"), _FLAGS)
_IN_OPTION = re.compile(_ITEM.format(key=_KEY, end="$"), _FLAGS)
_JSON = re.compile(r"""\s*[\[{]\s*["'\]}]""")
# In a value without quotes, these may begin or separate something else.
_UNCLEAR = re.compile(rf"""^["']|;\s*({_KEY}|$)|\s(?=\w){_KEY}""")
# Such a value may go on behind a comma. The padding of base64, as in YQ==, does not count.
_HAS_PARTS = re.compile("=[^=]|://")
_ENDS_IN_NAME = re.compile(r",\s*[\w./:-]+$")


def items(
    where: str,
    text: str,
    *,
    keeps_spaces: bool = False,
    only_pairs: bool = False,
    hidden: bool = False,
) -> list[str]:
    """Return the items of a list without their quotes, or raise `ConfigError`.

    Args:
        where: The name of the variable or the option.
        text: The value of the variable, or one word of the option.
        keeps_spaces: Whether spaces belong to the items, because a shell has split at the others.
        only_pairs: Whether every item must have the form KEY=VALUE.
        hidden: Whether the text may contain a secret, so that an error shows none of it.
    """
    if _JSON.match(text):
        return _from_json(where, text)
    found = []
    for item in (_IN_OPTION if keeps_spaces else _IN_VARIABLE).finditer(text):
        if item["quoted"]:
            found.append((item["key"] or "") + item["quoted"][1:-1])
            continue
        value = item["value"] or ""
        is_before_comma = text.startswith(",", item.end()) and text[item.end() :].strip(", ")
        if (
            _UNCLEAR.search(value or item[0])
            or (is_before_comma and _HAS_PARTS.search(value))
            or (not only_pairs and _ENDS_IN_NAME.search(value))
        ):
            if not hidden:
                check_visible(where, item[0])
            key = "" if hidden else masked(item["pair"] or "")
            raise two_readings(where, len(found) + 1, key or ("KEY=" if item["pair"] else ""))
        found.append(item[0].rstrip(" "))
    return found


def two_readings(where: str, number: int, key: str, separator: str = "commas") -> ConfigError:
    """Return the error for the item with this `number`; `key` is empty or ends in `=`."""
    return ConfigError(
        f"{where} has two readings, because it is unclear where its item {number} ends",
        hint=f"separate several items by {separator} alone; if this is one item, put its value in"
        f" quotes, as in {where}='{key}\"VALUE\"'",
    )


def _from_json(where: str, text: str) -> list[str]:
    try:
        data = json.loads(text, parse_float=str, parse_int=str)  # 1.10 must not become 1.1
    except (ValueError, RecursionError):
        data = [None]
    keys, values = (list(data), list(data.values())) if isinstance(data, dict) else ([], data)
    if any("=" in key for key in keys) or not all(isinstance(one, str | bool) for one in values):
        raise ConfigError(
            f"{where} begins like JSON, but is not a list or a table of texts",
            hint='write ["a", "b"] or {"key": "value"}, with double quotes around every text',
        )
    return [f"{key}={data[key]}" for key in keys] or list(map(str, values))
