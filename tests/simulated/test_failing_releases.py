"""Releases that break all nodes at once, fail when installed by hand, or never start a node."""

from dataclasses import dataclass, field
from functools import partial
from random import Random

import pytest

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.explain.notifications import new_blockers
from peerupgrade.core.explain.why import find_blockers, with_consistent_advice
from peerupgrade.core.liveness.verdicts import judge
from peerupgrade.core.messages.inputs import StepOutcome, Stop, TurnStepEnded
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import AbortRollout, ResumeRollout, SkipNode, StartRollout
from tests.sim.machines.kernel import WorldConfig
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import FIXED, NEW, OLD, Programs
from tests.sim.releases.script import OPERATOR, Script
from tests.support.values import replace

MINUTE_S = 60.0
NEVER_S = 1e6
SLOW_S, QUICK_S = 25.0, 0.0  # with the default probes, only the first is seen as downtime
ALL = OnUnhealthy.ALL


@dataclass(slots=True)
class Service(Hosts):
    """Hosts with the default probes, whose programs may depend on each other.

    Attributes:
        starts_s: How long each release needs to pass its probes.
        needed: The hosts without which all programs fail their probes.
        breaks_all: The releases that make all programs fail, wherever they run.
        failing: The pairs of a host and a release whose probes fail.
        imports_s: For embedded nodes, how long a release needs on a host to start its node.
        stuck: The step that does not end by itself while the program is unhealthy.
    """

    starts_s: dict = field(default_factory=dict)
    needed: tuple = ()
    breaks_all: tuple = ()
    failing: set = field(default_factory=set)
    imports_s: dict | None = None
    stuck: TurnStep | None = None

    def configured(self, config):
        return replace(config, has_own_program=self.imports_s is not None)

    def _is_up(self, machine):
        process = self.programs.process_on(machine)
        starts_s = self.starts_s.get(machine.version, 0.0)
        return process is not None and self.agenda.now_s >= process.started_s + starts_s

    def is_broken(self):
        running = filter(None, map(self.programs.process_on, self.machines.values()))
        return any(process.release in self.breaks_all for process in running)

    def why_unhealthy(self, machine):
        are_up = all(map(self._is_up, (machine, *map(self.machines.get, self.needed))))
        fails = self.is_broken() or (machine.name, machine.version) in self.failing
        return "503" if fails or not are_up else ""

    def perform(self, machine, effect):
        if type(effect).__name__ == "StopTurnStep":
            ended = TurnStepEnded(machine.node.node_upgrade.running, StepOutcome.FAILED)
            self.feed_later(machine, 0.0, ended)
        else:
            Hosts.perform(self, machine, effect)

    def _end_step(self, machine, order):
        step = order.progress.step
        if step is self.stuck and machine.version in self.breaks_all:
            return
        if self.imports_s is None or step is not TurnStep.RESTART:
            Hosts._end_step(self, machine, order)
        elif order.check_only:
            self.feed(machine, TurnStepEnded(order, StepOutcome.DONE))
        else:
            self.kill(machine)
            wait_s = self.imports_s.get((machine.name, machine.version), 1.0)
            self.agenda.after(wait_s, partial(self.revive, machine))


class Story(Script):
    def __init__(self, nodes=3, **traits):
        config, rng = WorldConfig(nodes=nodes, bootstrap_expect=nodes, probing=Probing()), Random(1)
        super().__init__(Service(config, rng, lambda *_: None, **traits))
        self.world.programs = Programs(self.world, rng)
        self._form()
        self.wait(10.0)

    wait, until, order, serve = Script._wait, Script._run_until, Script._order, Script._all_serve

    @property
    def rollout(self):
        return self._record.rollout

    def acts_at(self, release):
        record = self.world.store.state.record
        return record is not None and record.acting == self.world.versions[release]

    def start(self, release, **strategy):
        self.order(StartRollout(self.world.versions[release], OPERATOR, "", Strategy(**strategy)))

    def ends_with(self, release):
        assert self.until(self._has_ended_or_paused, 1000.0)
        return self.rollout is None and self.until(partial(self.serve, release), MINUTE_S)

    def why(self):
        store = self.world.store
        seen = snapshot(store.state, store.now_ms(self.world.agenda.now_s), store.identity)
        return with_consistent_advice(find_blockers(seen, seen.now_ms, judge(seen)))

    def notified(self):
        now_ms = self.world.store.now_ms(self.world.agenda.now_s)
        return " ".join(note.text for note, _ in new_blockers(self.why(), {}, 600.0, now_ms))

    def restart_store(self, *, is_wiped=False):
        self.world.store.wipe() if is_wiped else self.world.store.restart()
        self.world.network.resubscribe(*self._machines)

    def by_hand(self, machine, release, how):
        if how == "SIGHUP":
            machine.version = release
            self.world.programs.launch(machine)
            self.world.reload(machine)
        else:
            if how != "kill":
                self.world.feed(machine, Stop(how == "leave", is_expected_back=how == "leave"))
                assert self.until(lambda: machine.node is None)
            self.world.restart(machine, release)
        self.wait(1.0)

    def all_by_hand(self, release, how):
        for machine in self._machines:
            self.by_hand(machine, release, how)


# --- a release that breaks all nodes at once (R77) ------------------------------------------------


def after_a_rollout(starts_s, **traits):
    story = Story(starts_s={NEW: starts_s}, **traits)
    story.start(NEW, on_unhealthy=ALL)
    assert story.ends_with(NEW)
    story.wait(30.0)
    return story


def break_all(story, **strategy):
    story.world.breaks_all = (FIXED,)
    story.start(FIXED, **strategy)
    assert story.until(story.world.is_broken)


@pytest.mark.parametrize("stuck", [None, TurnStep.VERIFY])
@pytest.mark.parametrize("mishap", ["none", "hold", "store restart", "store wipe"])
def test_an_outage_ends_within_a_minute_if_the_others_have_coped_before(mishap, stuck):
    story = after_a_rollout(SLOW_S, stuck=stuck)
    if mishap == "hold":
        story.world.execute(SetHold(OPERATOR, "until Monday"), OPERATOR)
    elif mishap != "none":
        story.restart_store(is_wiped=mishap == "store wipe")
        story.wait(30.0)
    break_all(story, on_unhealthy=ALL)
    assert story.until(lambda: not story.world.is_broken(), MINUTE_S)
    assert story.ends_with(NEW)


def test_without_an_automatic_rollback_the_operator_is_told_of_the_outage():
    story = after_a_rollout(SLOW_S)
    break_all(story)
    assert story.until(lambda: "to end the outage" in story.notified(), MINUTE_S)
    assert story.rollout.pause is None
    story.order(AbortRollout(OPERATOR, rollback=True))
    assert story.ends_with(NEW)


def test_a_release_that_fails_once_two_hosts_have_it_pauses_within_a_minute():
    story = Story()
    story.start(NEW)
    assert story.until(lambda: story.rollout.turns_done and story.rollout.turns)
    story.world.failing = {(name, NEW) for name in story.world.machines}
    assert story.until(lambda: story.rollout.pause, MINUTE_S)
    story.order(AbortRollout(OPERATOR, rollback=True))
    assert story.ends_with(OLD)


def test_an_earlier_turn_of_the_same_rollout_is_evidence():
    story = Story(starts_s={NEW: SLOW_S})
    story.start(NEW, on_unhealthy=ALL)
    assert story.until(lambda: story.rollout.turns_done and story.rollout.turns)
    story.world.failing = {(name, OLD) for name in story.world.machines}
    story.world.failing.add((story.rollout.turns[0].node, NEW))
    assert story.until(lambda: story.rollout.rollback, MINUTE_S)


def test_the_evidence_outlasts_a_rollout_that_shows_nothing():
    story = after_a_rollout(SLOW_S)
    story.start(FIXED)
    story.order(AbortRollout(OPERATOR, rollback=True))
    assert story.ends_with(NEW)
    break_all(story, on_unhealthy=ALL)
    assert story.until(lambda: not story.world.is_broken(), MINUTE_S)


@pytest.mark.parametrize("stuck", [None, TurnStep.VERIFY])
def test_without_evidence_the_operator_is_told_the_command_that_ends_the_outage(stuck):
    story = after_a_rollout(QUICK_S, stuck=stuck)
    break_all(story, on_unhealthy=ALL)
    assert story.until(story.notified, MINUTE_S)
    story.wait(MINUTE_S)
    assert story.world.is_broken()
    assert "end the outage: peerupgrade rollback 1.1 --now" in story.notified()
    story.order(AbortRollout(OPERATOR, rollback=True, now=True))
    assert story.until(lambda: not story.world.is_broken(), MINUTE_S)
    assert story.ends_with(NEW)


@pytest.mark.parametrize("before_s", [QUICK_S, SLOW_S])
def test_programs_that_need_each_other_get_a_release_that_starts_slowly(before_s):
    story = after_a_rollout(before_s, needed=("n0", "n1", "n2"))
    story.world.starts_s[FIXED] = 1.5 * MINUTE_S
    story.start(FIXED, on_unhealthy=ALL)
    assert story.ends_with(FIXED)


@pytest.mark.parametrize("needed", ["n0", "n1", "n2"])
def test_so_do_programs_that_need_only_one_of_their_nodes(needed):
    story = Story(starts_s={NEW: SLOW_S}, needed=(needed,))
    story.start(NEW)
    # Until the dependence has been seen, the failure of an upgraded node pauses the rollout.
    while story.until(story._has_ended_or_paused, 1000.0) and story.rollout is not None:
        story.wait(30.0)
        story.order(ResumeRollout(OPERATOR))
    story.wait(30.0)
    story.world.starts_s[FIXED] = 1.5 * MINUTE_S
    story.start(FIXED, on_unhealthy=ALL)
    assert story.ends_with(FIXED)


# --- upgrades by hand (R46) -----------------------------------------------------------------------

WAYS = ["leave", "stay", "kill", "SIGHUP"]


@pytest.mark.parametrize("failing", ["n0", "n2"], ids=["first", "last"])
@pytest.mark.parametrize(("how", "imports_s"), [*((how, None) for how in WAYS), ("leave", {})])
def test_the_version_does_not_rise_past_a_failing_probe(how, failing, imports_s):
    story = Story(failing={(failing, NEW)}, imports_s=imports_s)
    story.all_by_hand(NEW, how)
    for is_wiped in (False, True):
        story.restart_store(is_wiped=is_wiped)
        assert not story.until(partial(story.acts_at, NEW), 20.0)
    (blocker,) = story.why()
    assert (blocker.code, blocker.subject) == ("program_unhealthy", failing)
    assert f"peerupgrade rollback {story.world.versions[OLD]}" in blocker.remedy
    story.world.execute(SetHold(OPERATOR, "rollback"), OPERATOR)
    story.all_by_hand(OLD, how)
    story.world.execute(ReleaseHold(OPERATOR), OPERATOR)
    assert story.until(lambda: story.serve(OLD) and not story.why())


@pytest.mark.parametrize("way_on", ["fix", "remove the probe"])
def test_the_version_rises_once_the_probe_passes_or_is_gone(way_on):
    story = Story(failing={("n1", NEW)})
    story.all_by_hand(NEW, "leave")
    assert not story.until(partial(story.acts_at, NEW), MINUTE_S)
    if way_on == "fix":
        story.world.failing.clear()
    else:
        story.world.config = replace(story.world.config, probing=None)
        story.by_hand(story.world.machines["n1"], NEW, "leave")
    assert story.until(partial(story.acts_at, NEW), MINUTE_S)


def test_a_second_failing_release_is_not_excused_by_the_first():
    story = Story(failing={("n1", NEW), ("n1", FIXED)})
    for release in (NEW, FIXED):
        story.all_by_hand(release, "leave")
        assert not story.until(lambda: not story.acts_at(OLD), MINUTE_S)


@pytest.mark.parametrize("how", WAYS)
def test_a_probe_that_failed_with_the_old_release_holds_nothing_back(how):
    story = Story()
    story.world.failing = {("n1", OLD), ("n1", NEW)}
    story.wait(30.0)
    story.all_by_hand(NEW, how)
    assert story.until(partial(story.acts_at, NEW), MINUTE_S)


def test_a_probe_that_has_recovered_counts_again():
    story = Story(failing={("n1", OLD), ("n1", NEW)})
    story.world.failing.remove(("n1", OLD))
    story.wait(30.0)
    story.all_by_hand(NEW, "leave")
    assert not story.until(partial(story.acts_at, NEW), MINUTE_S)


def test_a_disk_of_an_older_release_knows_nothing_of_the_probes_and_holds_nothing_back():
    story = Story(failing={("n1", NEW)})
    for machine in story.world.machines.values():
        story.world.kill(machine)
        machine.disk = replace(machine.disk, trusts_probes=False)
        story.world.restart(machine, NEW)
    assert story.until(partial(story.acts_at, NEW), MINUTE_S)


def test_a_skip_still_overrules_the_probes_of_a_node_in_a_rollout():
    story = Story(failing={("n1", NEW)})
    story.start(NEW)
    assert story.until(story._has_ended_or_paused, 1000.0)
    story.order(SkipNode("n1", OPERATOR))
    assert story.until(partial(story.acts_at, NEW))


# --- an embedded release that crashes before it starts its node -----------------------------------


def lose_a_node(imports_s, **strategy):
    story = Story(nodes=4, imports_s={}, starts_s={NEW: SLOW_S})
    story.start(NEW, budget=2, **strategy)
    assert story.until(lambda: story.rollout.turns)
    lost = story.world.machines[story.rollout.turns[0].node]
    story.world.imports_s[lost.name, NEW] = imports_s
    assert story.until(story.notified, 30.0)
    return story, lost


@pytest.mark.parametrize("on_unhealthy", [OnUnhealthy.PAUSE, ALL])
def test_a_node_that_does_not_come_back_stops_the_rollout_and_the_advice_works(on_unhealthy):
    story, lost = lose_a_node(NEVER_S, on_unhealthy=on_unhealthy)
    story.wait(MINUTE_S)
    assert [machine.version for machine in story.world.machines.values()].count(NEW) == 2
    assert not any("no action needed" in blocker.remedy for blocker in story.why())
    old = story.world.versions[OLD]
    assert (
        f"rollback {old} --wait, and meanwhile install {old} on {lost.name} by hand"
        in story.notified()
    )
    story.order(AbortRollout(OPERATOR, rollback=True))
    story.wait(MINUTE_S)
    assert f"; or install {old} on {lost.name} by hand" in story.notified()
    story.world.restart(lost, OLD)
    assert story.ends_with(OLD)


def test_a_node_that_only_starts_slowly_lets_the_rollout_go_on():
    story, _ = lose_a_node(2 * MINUTE_S, on_unhealthy=ALL)
    assert story.ends_with(NEW)
