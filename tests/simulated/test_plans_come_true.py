"""The verdict of a plan for a good release, compared with what the rollout then does."""

from collections import Counter
from random import Random

import pytest

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.explain.why import explain
from peerupgrade.core.liveness.verdicts import judge
from peerupgrade.core.messages.inputs import SetAway, Stop
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from tests.sim.machines.kernel import WorldConfig
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import FIXED, NEW, OLD, Flaw, Programs
from tests.sim.releases.script import OPERATOR, PROBING, SUPERVISION, Script

FLAWS = (
    Flaw.NONE,
    Flaw.EXITS_AT_ONCE,
    Flaw.NEVER_HEALTHY,
    Flaw.HANGS_LATER,
    Flaw.FAILS_VERIFY,
    Flaw.FAILS_REQUESTS,
)
PASTS = ("none", "unfinished", "aborted", "aborted", "rolled back", "by hand", "all by hand")
TROUBLES = ("none",) * 5 + ("dead", "stopped", "dead and skipped", "hold", "store restart")


class Hotfix(Script):
    """A cluster after a release that may be bad, in which an operator plans the next one."""

    def __init__(self, seed):
        rng = Random(seed)
        nodes, supervision = rng.choice((1, 2, 3, 3, 4)), rng.choice((None, SUPERVISION))
        config = WorldConfig(
            nodes=nodes, bootstrap_expect=nodes, probing=PROBING, supervision=supervision
        )
        super().__init__(Hosts(config, rng, lambda *_: None))
        flaw, past, trouble = rng.choice(FLAWS), rng.choice(PASTS), rng.choice(TROUBLES)
        hosts = [f"n{index}" for index in range(nodes)]
        self.world.programs = Programs(self.world, rng, {NEW: flaw}, hosts, rng.choice((5, 40)))
        self.strategy, self.skip = Strategy(budget=rng.choice((1, 1, 2))), ()
        self.release = rng.choice((FIXED, FIXED, FIXED, OLD))
        self._form()
        self._live_through(past)
        self._inject_mishap(trouble if nodes > 1 else "none")
        self._wait(30.0)
        self.story = (nodes, flaw, past, trouble, self.release, self.strategy.budget)

    def _live_through(self, past):
        world = self.world
        if "by hand" in past:
            for machine in self._machines[: None if past == "all by hand" else 1]:
                world.restart(machine, NEW)
        elif past != "none":
            self._order(StartRollout(world.versions[NEW], OPERATOR, "", Strategy(bake_ms=600_000)))
            self._run_until(self._has_ended_or_paused, 60.0)
            if past != "unfinished":
                self._order(AbortRollout(OPERATOR, rollback=past == "rolled back"))
        self._wait(60.0)

    def _inject_mishap(self, trouble):
        world, machine = self.world, self._rng.choice(self._machines)
        if trouble == "hold":
            world.execute(SetHold("ann", "closing"), "ann")
        elif trouble == "stopped":
            world.feed(machine, SetAway(True))
            self._wait(1.0)
            world.feed(machine, Stop(False))
        elif trouble == "store restart":
            self._restart_store()
            self._wait(60.0)
        elif trouble != "none":
            world.kill(machine)
            self.skip = (machine.name,) if trouble == "dead and skipped" else ()

    def plan(self):
        store = self.world.store
        seen = snapshot(store.state, store.now_ms(self.world.agenda.now_s), store.identity)
        version, liveness = self.world.versions[self.release], judge(seen)
        why = explain(seen, seen.now_ms, liveness)
        return make_plan(seen, PlanRequest(version, None, self.strategy, self.skip, why, liveness))

    def gets_through(self):
        version = self.world.versions[self.release]
        if not self.world.command(StartRollout(version, OPERATOR, "", self.strategy, self.skip)):
            return False

        def is_through():
            lacking = [one for one in self._machines if one.version != self.release]
            has_risen = self._record.acting == version or lacking  # a skip holds the raise back
            gone = [one.name for one in self._machines if one.node is None]
            return not self._record.rollout and has_risen and self._all_serve(self.release, gone)

        return self._run_until(is_through, 200.0)


@pytest.mark.parametrize(
    "seeds", [range(30), pytest.param(range(30, 300), marks=pytest.mark.trial)], ids=str
)
def test_a_plan_says_go_exactly_if_the_rollout_gets_through(seeds):
    verdicts, wrong = Counter(), []
    for seed in seeds:
        hotfix = Hotfix(seed)
        plan = hotfix.plan()
        verdicts[plan.ok] += 1
        assert plan.ok or plan.blockers
        if plan.ok != hotfix.gets_through():
            wrong.append((seed, hotfix.story, plan.ok, [one.code for one in plan.blockers]))
    assert not wrong, "\n".join(map(str, wrong))
    assert min(verdicts[True], verdicts[False]) >= 5
