"""Sends an abort that names its version, also to a node that is too old to check that."""

from __future__ import annotations

from peerupgrade.api.assessing import seen_in
from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.cli.options.versions import is_same_build
from peerupgrade.core.assessment.outcome import is_outdated
from peerupgrade.core.model.rollout_kinds import RolloutOutcome, derive_phase
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.rollout.named_abort import LatestRollout, why_nothing_to_abort
from peerupgrade.errors import NotFoundError, RefusedError, UnavailableError


async def abort_named(
    client: Client, version: str, owner: str, *, by: str, reason: str, rollback: bool, now: bool
) -> Upgrade | str:
    """Abort the upgrade to `version`; return the response, or why there was nothing to do."""
    try:
        try:
            return await client.abort_upgrade(
                version=version, owner=owner, by=by, reason=reason, rollback=rollback, now=now
            )
        except NotFoundError:
            # The node does not know these fields. Checking here leaves a moment in which another
            # rollout could replace this one, but that is the best that such a node allows.
            latest = await _latest_rollout(client, version)
            if why := why_nothing_to_abort(latest, version, owner, rollback=rollback, now=now):
                return why
            return await client.abort_upgrade(by=by, reason=reason, rollback=rollback, now=now)
    except RefusedError as refusal:
        if refusal.rule not in (Rule.NOTHING_TO_ABORT, Rule.NOTHING_TO_ROLL_BACK):
            raise
        return str(refusal.args[0])


async def _latest_rollout(client: Client, version: str) -> LatestRollout | None:
    upgrade = await client.upgrade()
    if is_outdated(seen_in(upgrade)):
        raise UnavailableError(
            "the store does not answer or is not verified, so the current rollout is not known",
            hint="see peerupgrade why, and repeat the command",
        )
    if (running := upgrade.rollout) is not None:
        is_upgrade = running.kind.can_be_rolled_back
        is_named = is_upgrade and await is_same_build(client, running.version, version)
        title = f"the rollout to {running.version}" if is_upgrade else f"a {running.kind}"
        return LatestRollout(title, is_named, running.by, running.phase, True, can_interrupt=True)
    if (last := upgrade.last_rollout) is None:
        return None
    phase = derive_phase(
        aborted=last.outcome == RolloutOutcome.ABORTED,
        rollback=last.outcome == RolloutOutcome.ROLLED_BACK,
    )
    is_named = await is_same_build(client, last.version, version)
    return LatestRollout(f"the rollout to {last.version}", is_named, "", phase)
