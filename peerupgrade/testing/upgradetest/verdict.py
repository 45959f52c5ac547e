"""Runs an upgrade test, and decides what a failure says about the upgrade.

Theory of operation: the upgrade is blamed only if nothing else explains the failure. The first
stage shows that the old release passes alone. After a later failure, the new release is tried alone
on empty data. Then the same stages are repeated with the old release in both roles, because an
application may fail whenever two copies of it run, or whenever it restarts. A finding in the schema
needs neither of these runs.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from peerupgrade.base.wording.sentences import counted
from peerupgrade.testing.upgradetest import confinement
from peerupgrade.testing.upgradetest.database.locations import refuse_inherited_data
from peerupgrade.testing.upgradetest.plan import Plan
from peerupgrade.testing.upgradetest.result import (
    NotTestedError,
    StageError,
    UpgradeTestResult,
    Verdict,
)
from peerupgrade.testing.upgradetest.site import OLD, Site, open_site
from peerupgrade.testing.upgradetest.stages import STAGES, Stages, failure_of

_NOT_TESTED = "The upgrade was not tested."


async def run_upgrade_test(plan: Plan, progress: Callable[[str], None]) -> UpgradeTestResult:
    """Run an upgrade test. `progress` is told what it does."""
    began_s, allowed, commands_s, result = time.monotonic(), set[str](), 0.0, None
    while result is None:
        async with open_site(plan, progress) as site:
            result = await _judged(site, Stages(site, allowed=allowed))
        allowed |= site.stand_ins.used
        commands_s += site.commands_s
    result.took_s = round(time.monotonic() - began_s, 1)
    result.commands_s = round(commands_s, 1)
    return result


async def _judged(site: Site, stages: Stages) -> UpgradeTestResult | None:
    """Run the stages. Return None if they need a database of the shell, and may have it."""
    plan, result, used = site.plan, stages.result, site.stand_ins.used
    error = await stages.run()
    if files := used & site.stand_ins.files:
        error = confinement.refusal(site, f"a command has tried the database in {min(files)}")
    elif used:
        examine = partial(asyncio.to_thread, refuse_inherited_data, site.settings(), used)
        if not (error := None if plan.reset else await failure_of(examine)):
            site.tell(f"starting over with the database in {', '.join(sorted(used))}")
            return None
    result.notes += [
        f"The database in your shell's {name} has data, so the test has used a copy."
        for name in sorted(site.stand_ins.copies_in_use)
    ]
    if error:
        result.verdict, result.summary, error, remedy = await _blame(site, stages, error)
        result.failure, result.remedy = error.failure, error.remedy or remedy
        if result.verdict == "release_fails" and _lacks_dotenv(site):
            result.remedy = (
                "Your .env is not copied, because it may name your own database. Give the"
                f" variables that the application needs with --env. {result.remedy}"
            )
        result.logs = site.keep_logs()
    elif not plan.check:
        outcome = "No incompatible change was found in it."
        if warnings := sum(one.level == "warning" for one in result.findings):
            outcome = f"The comparison gave {counted(warnings, 'warning')}."
        elif result.findings:
            outcome = "Your settings accept all findings."
        elif stages.inspection.is_unchanged:
            outcome = "The new release has not changed the schema."
        result.summary = f"Only the schema was compared. {outcome}"
    return result


def _lacks_dotenv(site: Site) -> bool:
    return Path(".env").is_file() and not (site.directories[OLD] / ".env").exists()


async def _blame(
    site: Site, stages: Stages, error: StageError
) -> tuple[Verdict, str, StageError, str]:
    """Return the verdict, its summary, the error that shows it, and the usual remedy."""
    stage, notes = stages.result.stages[site.stage - 1], stages.result.notes
    remedy = STAGES[stage.name]
    if isinstance(error, NotTestedError):
        return "not_tested", _NOT_TESTED, error, ""
    if stage.number == 1:
        if not stage.requests or site.problem():
            remedy = "Correct the command, or add --install."
        return "release_fails", "The old release fails alone, before any upgrade.", error, remedy
    if stage.number == 2 and not stages.is_prepared and not site.problem():
        remedy = (
            "The migration works on an empty database, but not on that of the old release. Let it"
            " continue from that release's last migration, and fill or correct existing rows"
            " before it adds a constraint."
        )
    if stages.inspection.breaks_schema:  # at any stage, since a server may migrate when it starts
        remedy = STAGES["old release, new one prepared"]
    else:
        if stage.number < len(STAGES) and (alone := await failure_of(stages.new_alone)):
            if alone.failure.reason != error.failure.reason:
                notes.append(f"At stage {stage.number}: {error.failure.reason}.")
            if not stages.inspection.is_disposable:
                notes.append(
                    "Only the store and {data} were emptied for that. Other data needs --reset."
                )
            summary = "The new release also fails alone, so this says nothing about the upgrade."
            command = "the check" if site.plan.check else "its commands"
            return "release_fails", summary, alone, f"Correct the new release, or {command}."
        if unchanged := await _against_itself(site, stages):
            notes.append(f"With the new release, at stage {stage.number}: {error.failure.reason}.")
            summary = f'{_NOT_TESTED} The test also fails if the "new" release is the old one.'
            remedy = (
                "Let two copies share uploads, sessions and secret keys, in {data} or {store} or"
                " with --env. Make sure that the check and --prepare can be repeated."
            )
            return "not_tested", summary, unchanged, remedy
    return "upgrade_fails", f"The upgrade fails at stage {stage.number}.", error, remedy


async def _against_itself(site: Site, stages: Stages) -> StageError | None:
    """Repeat the stages up to the failed one without any change, and return their failure."""

    def progress(doing: str) -> None:
        site.tell(f"trying the old release against itself, {doing}")

    await site.close()
    async with open_site(site.plan, progress, repeats=site) as second:
        error = await Stages(second, repeats=stages).run(last=site.stage)
        second.copy_logs(site.logs, "against-itself-")
    site.commands_s += second.commands_s
    if error and second.stage == 1 and not stages.inspection.is_disposable:
        stages.result.not_tested.append(
            "The old release against itself, because it fails on the data that the test has left."
            " Give --reset."
        )
        return None
    return error
