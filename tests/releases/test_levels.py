"""Each option, setting and stored field that the last release does not know declares its level.

That release ignores what it does not know, and it may be master at every level up to its highest
one. So such a thing must be declared with a higher level, or as harmless to ignore.
"""

import json
import re
import zipfile
from collections.abc import Mapping
from dataclasses import is_dataclass
from typing import Annotated, get_args, get_origin, get_type_hints

from msgspec import Struct

from peerupgrade.agent.config.configuration import DECLARED
from peerupgrade.base.reading.declarations import declarations
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model import levels
from peerupgrade.core.model.hooks import HookState
from peerupgrade.core.model.member import Member, Slot, Tombstone
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout_options import Strategy
from tests.support.releases import RELEASES

STORED = {
    "record in the store": ClusterRecord,
    "member in the store": Member,
    "tombstone in the store": Tombstone,
    "slot in the store": Slot,
    "step in the store": HookState,
    "persisted state": PersistedState,
}


def highest_level(release):
    (wheel,) = release.glob("*.whl")
    with zipfile.ZipFile(wheel) as packed:
        source = packed.read("peerupgrade/core/model/levels.py").decode()
    return int(re.search(r"^HIGHEST_LEVEL = (\d+)", source, re.MULTILINE)[1])


def declared_levels(kind):
    """Return the level of each field of a stored type."""
    if kind is Strategy:
        return {name: declared.level for name, declared in declarations(kind).items()}
    return {
        name: next(
            (mark for mark in get_args(hint) if isinstance(mark, levels.Level)),
            levels.LOWEST_LEVEL,
        )
        for name, hint in get_type_hints(kind, include_extras=True).items()
    }


def wrong_levels(where, declared, known, highest):
    """Yield what to change in declarations, given the names that a release knows."""
    for name, level in declared.items():
        if level > levels.HIGHEST_LEVEL:
            yield f"{where}.{name} has level {level}, which no cluster reaches"
        elif name in known and level > highest:
            yield f"{where}.{name} has level {level}, but a release of level {highest} knows it"
        elif name not in known and levels.ANY < level <= highest:
            yield (
                f"a master of level {highest} ignores {where}.{name}: declare a higher level, or"
                " levels.ANY if that does no harm (see core/model/levels.py)"
            )


def wrong_fields(hint, example, highest):
    """Compare a type, and the types in it, with a value that a release has read completely."""
    if isinstance(example, list):
        for element in example:
            yield from wrong_fields(hint, element, highest)
    elif get_origin(hint) is Mapping:
        yield from wrong_fields(get_args(hint)[1], list((example or {}).values()), highest)
    elif not (is_dataclass(hint) or (isinstance(hint, type) and issubclass(hint, Struct))):
        for inner in get_args(hint):
            yield from wrong_fields(inner, example, highest)
    elif isinstance(example, dict):
        yield from wrong_levels(hint.__name__, declared_levels(hint), example, highest)
        for name, inner in get_type_hints(hint).items():
            yield from wrong_fields(inner, example.get(name), highest)


def test_stored_fields_and_options_of_rollouts():
    release = RELEASES[-1]
    formats, highest = json.loads((release / "formats.json").read_text()), highest_level(release)
    wrong = {
        problem
        for name, kind in STORED.items()
        for problem in wrong_fields(kind, formats[name]["read"]["value"], highest)
    }
    assert not wrong, "\n".join(sorted(wrong))


def test_settings():
    release = RELEASES[-1]
    known = json.loads((release / "surface.json").read_text())["settings"]
    declared = {name: setting.level for name, setting in DECLARED.items()}
    wrong = list(wrong_levels("settings", declared, known, highest_level(release)))
    assert not wrong, "\n".join(wrong)


class Inner(Struct):
    old: int
    forgotten: int = 0
    harmless: Annotated[int, levels.ANY] = 0
    guarded: Annotated[int, levels.Level(3)] = 0
    too_careful: Annotated[int, levels.Level(3)] = 0


class Outer(Struct):
    inner: tuple[Inner, ...] | None


def test_wrong_declarations_are_found_in_nested_types():
    forgotten, too_careful = wrong_fields(Outer, {"inner": [{"old": 1, "too_careful": 1}]}, 2)
    assert "ignores Inner.forgotten" in forgotten
    assert "Inner.too_careful has level 3" in too_careful
