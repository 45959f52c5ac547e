"""Nothing public is removed or changed without an announcement."""

import json

from peerupgrade.core.model.levels import HIGHEST_LEVEL, LOWEST_LEVEL
from peerupgrade.guide import page
from tests.releases.surface import breaks, surface, unannounced
from tests.support.releases import RELEASES

BEFORE = {"settings": {"soak": {"value": "text"}, "zone": {}}, "options": {"--old": "optional"}}
CHANGELOG = """# Changelog
## Unreleased
### Check before you upgrade
- `--old` must be given, `gone` is removed.
## 1.0.0 - 2026-01-01
### Check before you upgrade
- `zone` is a number.
"""


def test_nothing_breaks_programs_for_the_last_release_unannounced():
    kept = RELEASES[-1]
    before = json.loads((kept / "surface.json").read_text())
    now = json.loads(json.dumps(surface()))
    assert unannounced(before, now, page("changelog"), kept.name) == []


def test_additions_are_no_breaks():
    more = {"settings": {**BEFORE["settings"], "new": {"of": "required"}}, **BEFORE, "x": {}}
    assert list(breaks(BEFORE, more)) == []


def test_what_callers_must_give_now_is_a_break():
    now = {**BEFORE, "options": {"--old": "required", "--new": "required", "--more": "optional"}}
    assert sorted(breaks(BEFORE, now)) == [
        (("options", "--new"), "changed"),
        (("options", "--old"), "changed"),
    ]
    assert list(breaks(now, BEFORE | {"options": now["options"] | {"--new": "optional"}})) == []


def test_changes_and_removals_must_be_announced():
    now = {"settings": {"zone": {"value": "number"}}, "options": {"--old": "required"}}
    before = BEFORE | {"settings": BEFORE["settings"] | {"zone": {"value": "text"}, "gone": {}}}
    assert unannounced(before, now, CHANGELOG, "1.0.0") == [
        "settings > soak is removed",
        "settings > zone > value is changed",
    ]


def test_the_guide_has_the_protocol_levels_of_this_release():
    assert f"This release speaks levels {LOWEST_LEVEL} to {HIGHEST_LEVEL}." in " ".join(
        page("deploy").split()
    )
