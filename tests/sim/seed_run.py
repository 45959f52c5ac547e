"""Runs one simulation: a cluster is upgraded under faults, and must converge once they stop.

Theory of operation: a seed's main simulation upgrades a cluster under the faults of `seed_plan`.
Then the faults end, an operator helps, and the cluster must converge (L1). Under so many faults,
only the invariants can be checked, and not whether a rollout had the right outcome. So each seed
also plays several stories with few faults, in worlds of their own. Finally, one moment of these
runs is replayed, and an operator follows the advice from there.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from hashlib import blake2b
from random import Random

from peerupgrade.core.membership.health import STEADY_S
from peerupgrade.core.model.service import is_drained
from peerupgrade.testing.shrink import shortest_failure
from tests.sim.advice.following import AdviceFollower, AdviceMoments, Story
from tests.sim.advice.operator import Operator
from tests.sim.checks.checker import Checker
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.clock_steps import ClockSteps
from tests.sim.cut_off import CutOff
from tests.sim.deploys import Deploys
from tests.sim.finishing import intervene
from tests.sim.formats.story import draw_story
from tests.sim.machines.kernel import WorldConfig
from tests.sim.outages import Outages
from tests.sim.peers.story import PeerStory
from tests.sim.previous_release_check import PreviousReleaseCheck
from tests.sim.releases.by_hand import ByHand
from tests.sim.releases.defaults import Defaults
from tests.sim.releases.difficult_rollbacks import Awkward
from tests.sim.releases.reloads import Reloads
from tests.sim.releases.scenario import ScenarioRun, draw_scenario
from tests.sim.releases.series import Series
from tests.sim.releases.team import Team
from tests.sim.releases.unattended import Unattended
from tests.sim.releases.unverified_steps import Hearsay
from tests.sim.seed_plan import (
    START,
    PlannedEvent,
    PlanRunner,
    child,
    draw_config,
    draw_plan,
)
from tests.sim.several_programs import story as several_programs
from tests.sim.world import World

# The time within which the cluster must converge after the faults have ended.
HEAL_S = 60.0
# The extra time on an anonymous store, where each of up to three raises waits six seconds (R63).
_ANONYMOUS_S = 20.0
# How long the cluster is left alone before an operator helps.
_UNAIDED_S = 8.0
_HELP_EVERY_S = 4.0


@dataclass(slots=True)
class SeedResult:
    """The result of the simulation for one random seed.

    Attributes:
        problem: The invariant that was broken, or why the upgrade did not finish after the faults
            had ended; otherwise "".
        fired: How often each fault happened.
        sprung: How often a node was made to fail at each crash point.
        exercised: How often each invariant could have broken.
        followed: Each remedy that was followed, as the codes of all blockers at that time, the
            source of the advice, and the act.
        digest: A hash of the final state and the log of events, which shows whether two runs were
            the same.
    """

    seed: int
    problem: str = ""
    events: int = 0
    simulated_s: float = 0.0
    raises: int = 0
    fired: Counter[str] = field(default_factory=Counter)
    sprung: Counter[str] = field(default_factory=Counter)
    exercised: Counter[str] = field(default_factory=Counter)
    followed: set[tuple[str, str, str]] = field(default_factory=set)
    happened: list[PlannedEvent] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    story: list[str] = field(default_factory=list)
    digest: str = ""


class _Upgrade:
    """The story of an upgrade under the planned faults."""

    def __init__(
        self, seed: int, config: WorldConfig, plan: list[PlannedEvent], *, tracing: bool
    ) -> None:
        self.previous_release = PreviousReleaseCheck(Checker())
        self.world = World(
            config, child(seed, "world"), self.previous_release.observe, tracing=tracing
        )
        self.plan_runner = PlanRunner(self.world, plan)
        self.play = self.plan_runner.play


def _scenario(rng: Random, coverage: Coverage, *, tracing: bool) -> Story:
    return ScenarioRun(draw_scenario(rng), rng, coverage, tracing=tracing)


# The further stories. Each key seeds the story's random generator, so it must not change, even
# where it no longer fits the class. A seed plays only one of the last three stories.
STORIES: dict[str, Callable[..., Story]] = {
    "release": _scenario,
    "series": Series,
    "way back alone": Unattended,
    "unattended": Outages,
    "deploys": Deploys,
    "peers": PeerStory,
    "by hand": ByHand,
}
# These stories have operators of their own, so they are never replayed to follow the advice.
_WITHOUT_REPLAY: dict[str, Callable[..., Story]] = {
    "awkward": Awkward,
    "formats": draw_story,
    "programs": several_programs.draw_story,
    "clock": ClockSteps,
    "hearsay": Hearsay,
    "reloads": Reloads,
    "team": Team,
    "cut off": CutOff,
    "defaults": Defaults,
}


def _stories(seed: int) -> list[str]:
    names = list(STORIES)
    return [*names[:-3], names[-3 + seed % 3]]


def recreate_story(name: str, seed: int, *, tracing: bool = False) -> Story:
    """Create a seed's story again for a replay, which does not count towards the coverage."""
    return STORIES[name](child(seed, name), Coverage(), tracing=tracing)


def run_seed(
    seed: int,
    nodes: int = 5,
    *,
    partitions: int = 0,
    tracing: bool = False,
    keep: frozenset[int] | None = None,
    checks_in: bool = True,
    alone: bool = False,
) -> SeedResult:
    """Simulate an upgrade under the faults that a random seed selects, and return the result.

    Args:
        seed: Determines everything that happens.
        nodes: The number of machines at the start.
        partitions: The number of servers for the shared data, or 0 to let the seed choose.
        tracing: Whether to keep the detailed trace and the summary for people.
        keep: The numbers of the planned events to keep. The default is all.
        checks_in: Whether nodes check in with the store. Check-ins change the order of all later
            events, so a seed that was kept as a test without them needs False.
        alone: Whether to leave out the further stories and the advice, which take most of the time.
    """
    plan = [
        event
        for event in draw_plan(seed, nodes, checks_in=checks_in)
        if keep is None or event.number in keep
    ]
    started = sum(event.kind == START for event in plan)
    config = draw_config(seed, nodes, checks_in=checks_in)
    expected = min(config.bootstrap_expect, started)
    config = replace(config, bootstrap_expect=expected, partitions=partitions or config.partitions)
    make = partial(_Upgrade, seed, config, plan, tracing=tracing)
    upgrade, moments = make(), AdviceMoments()
    world, plan_runner, checker = (
        upgrade.world,
        upgrade.plan_runner,
        upgrade.previous_release.checker,
    )
    outcome, worlds = SeedResult(seed), [world]
    try:
        if not alone:
            moments.watch(make, upgrade)
        upgrade.play()
        world.agenda.inspect = None
        outcome.problem = _converge(world)
        upgrade.previous_release.check(config, child(seed, "way back"))
        for name in () if outcome.problem or alone else _stories(seed):
            story = STORIES[name](child(seed, name), checker.coverage, tracing=tracing)
            worlds.append(story.world)
            moments.watch(partial(recreate_story, name, seed, tracing=tracing), story)
            story.play()
        if not (outcome.problem or alone):
            rng = child(seed, "advice")
            following = AdviceFollower(moments.replay(rng), rng, checker.coverage)
            worlds.append(following.world)
            outcome.followed = following.pairs
            following.play()
            for name, draw in _WITHOUT_REPLAY.items():
                story = draw(child(seed, name), checker.coverage, tracing=tracing)
                worlds.append(story.world)
                story.play()
    except ViolationError as violation:
        outcome.problem = str(violation)
    except Exception as error:  # noqa: BLE001 - an assertion of the core is a finding, too
        outcome.problem = f"{type(error).__name__}: {error}"
    outcome.events = world.agenda.count
    outcome.simulated_s = world.agenda.now_s
    outcome.raises = checker.raises
    outcome.fired, outcome.sprung = plan_runner.fired, world.sprung
    outcome.exercised, outcome.happened = checker.coverage.exercised, plan_runner.happened
    for played in worlds:
        outcome.trace += played.trace
        outcome.story += played.story
    outcome.digest = _digest(world)
    return outcome


def _digest(world: World) -> str:
    states = [store.state for store in (world.store, *world.partitions)]
    state = repr((*states, world.agenda.now_s, world.rng.random()))
    return blake2b("\n".join([*world.trace, state]).encode(), digest_size=8).hexdigest()


def shrink_seed(seed: int, nodes: int) -> SeedResult:
    """Drop planned events while the same invariant breaks, and return the smallest run."""
    failed = run_seed(seed, nodes)

    def fails(numbers: list[int]) -> bool:
        problem = run_seed(seed, nodes, keep=frozenset(numbers)).problem
        return problem.partition(":")[0] == failed.problem.partition(":")[0]

    keep = shortest_failure(sorted(event.number for event in failed.happened), fails)
    return run_seed(seed, nodes, tracing=True, keep=frozenset(keep))


def _converge(world: World) -> str:
    """End the faults and upgrade all nodes; return "" on success, or else why that is stuck.

    The time limit starts over whenever a fault that was set up earlier still strikes a node. The
    limit is extended once if a program has crashed, because that program counts as healthy again
    only after running twice as long as it did before the crash. The same goes for a rollback that
    is under way, which may have to reach every node before the upgrade can begin again.
    """
    world.end_faults()
    heal_s = HEAL_S + (_ANONYMOUS_S if world.config.anonymous else 0.0)
    deadline_s, sprung = world.agenda.now_s + heal_s, world.sprung.total()
    extension_s = 2 * STEADY_S
    next_help_s = world.agenda.now_s + _UNAIDED_S
    while world.agenda.now_s < deadline_s:
        world.agenda.run_until(min(next_help_s, deadline_s))
        if _has_converged(world):
            return ""
        intervene(world)
        next_help_s += _HELP_EVERY_S
        if world.sprung.total() > sprung:
            deadline_s, sprung = world.agenda.now_s + heal_s, world.sprung.total()
        has_crashed = any(
            machine.node and machine.node.prober.exits for machine in world.machines.values()
        )
        rolls_back = world.rollout is not None and world.rollout.rollback
        if world.agenda.now_s >= deadline_s and (rolls_back or has_crashed):
            deadline_s, extension_s = deadline_s + extension_s, 0.0
    for machine in world.machines.values():
        membership = machine.node.membership if machine.node else None
        where = f"{membership.state} ({membership.reason})" if membership else "down"
        world.narrate(f"at the end: {machine.name}, release {machine.version}, is {where}")
    blockers = Operator(world).why().blockers
    awaited = ", ".join(sorted({str(blocker.code) for blocker in blockers})) or "nothing named"
    reasons = "; ".join(blocker.evidence for blocker in blockers)
    return f"L1, waiting for {awaited}: not converged after {heal_s:.0f} s. {reasons}".rstrip()


def _has_converged(world: World) -> bool:
    record = world.store.verified_record
    if record is None or record.acting is None:
        return False
    newest = max(machine.version for machine in world.machines.values())
    version = world.versions[newest]
    operating = world.operating()
    if world.config.gossip_s and not _is_gossip_consistent(world):
        return False
    return (
        record.acting == record.data == version
        and record.upgrade is None
        and record.rollout is None
        and record.level == min(machine.level for machine in world.machines.values())
        and not world.store.state.slots
        and not any(map(is_drained, world.store.state.members.values()))
        and len(operating) == len(world.machines)
        and all(node.version == version for node in operating)
    )


def _is_gossip_consistent(world: World) -> bool:
    """True if all running nodes know every machine by gossip, and are right about its state."""
    nodes = {name: machine.node for name, machine in world.machines.items() if machine.node}
    truth = {name: str(node.membership.operating or "") for name, node in nodes.items()}
    gossips = [node.gossip for node in nodes.values() if node.gossip]
    everyone = tuple(sorted(world.machines))
    return all(
        gossip.roster.present == everyone
        and gossip.roster.digest == gossips[0].roster.digest
        and truth
        == {name: gossip.shown(gossip.roster.heartbeats[name]).operating for name in truth}
        for gossip in gossips
    )
