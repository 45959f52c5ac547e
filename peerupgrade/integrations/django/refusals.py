"""Words the refusal of a deploy: each operation, its remedy, and the lines to paste."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any

from peerupgrade.integrations.django.operations import (
    AFTER,
    BEFORE,
    REMOVALS,
    denied_copies,
    is_noop,
    is_opaque,
    overridden_stages,
)
from peerupgrade.integrations.django.planning import Deploy, can_wait_instead


def refusal_of(deploy: Deploy, connection: Any, due: Sequence[Any]) -> Iterator[str]:
    """Yield the lines with which `migrate` refuses to apply the due migrations."""
    findings = deploy.refused
    yield "These operations would break the release that is running. Nothing was changed."
    for remedy, alike in groupby(findings, lambda one: one.hazard.remedy):
        yield from (*dict.fromkeys(f"  {one}" for one in alike), f"    {remedy}")
    if any(is_noop(one.operation) for one in findings):
        # `MIGRATION_STAGES_OVERRIDE` is not offered here, because it would let every other
        # installation skip the release, too.
        yield "Or stop the old release, and run plain `migrate`."
        return
    late = list(dict.fromkeys(one.migration for one in findings if one.hazard.can_wait))
    if late and can_wait_instead(connection, due, late):
        yield from _safe_form(late)
    if denials := {one.hazard.denial for one in findings} - {""}:
        yield "Code counts as a copy if it names those fields, or calls what cannot be searched."
        yield "Does that code copy the data? Read each migration that is named above. If none does,"
        yield "say so in your settings. The deploy then proceeds as any other:"
        yield "  MIGRATION_DOES_NOT_COPY = ["
        yield from (f"      {one!r}," for one in sorted({*denied_copies(), *denials}))
        yield "  ]"
    if all(one.hazard.applied_copy for one in findings):
        yield "For a migration of a package, confirm in your settings that no row lacks its value:"
    else:
        yield "To run the operations at once, and accept errors in the old release,"
        yield "add this to your settings:"
    yield from _override((one.hazard.applied_copy or one.migration for one in findings), BEFORE)
    if all(one.hazard.applied_copy for one in findings):
        return
    for one in deploy.hastened:
        if isinstance(one.operation, REMOVALS):
            yield f"That runs {one} at once, which erases its data."
    if denials or any(is_opaque(one.operation) for one in deploy.hastened):
        yield "Stop the old release first in that case, or a data migration misses its last writes."


def _safe_form(migrations: Sequence[Any]) -> Iterator[str]:
    change = re.sub(r"[^a-z0-9]+", "-", f"fill-{migrations[0]}".lower())[:40].rstrip("-")
    # The condition comes first, because a package's code cannot be changed to meet it.
    yield "If the new release needs the filled values from its start, as that of a package usually"
    yield "does, stop the old release, and run plain `migrate`. Otherwise the fill can wait until"
    yield "the old release is gone, and the bake time is over."
    for migration in migrations:
        file = getattr(sys.modules.get(type(migration).__module__), "__file__", migration)
        yield f"To let {migration} wait, add three lines to {file}:"
        yield "  from syzygy import Stage"
        yield "  class Migration(migrations.Migration):"
        yield f"      stage = Stage.{AFTER}"
        yield f'      release = "{change}"'
    yield "For a package that works without those values, add this to your settings instead:"
    yield from _override(migrations, AFTER)
    yield "and give those three lines to a migration of your own that depends on it, with"
    yield "  operations = [migrations.RunPython(migrations.RunPython.noop)]"
    yield "In both cases, append this change to the settings of your node. Without it, a rollback"
    yield "after the copy would be allowed, and would write only the old field:"
    yield f'  changes=[..., "{change}"]'


def _override(migrations: Iterable[Any], stage: str) -> Iterator[str]:
    """Yield the whole setting, so that pasting it loses none of the earlier entries."""
    stages = overridden_stages() | dict.fromkeys(map(str, migrations), stage)
    yield "  from syzygy import Stage"
    yield "  MIGRATION_STAGES_OVERRIDE = {"
    yield from (f'      "{name}": Stage.{one},' for name, one in stages.items())
    yield "  }"
