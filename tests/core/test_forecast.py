"""The forecast of a rollout agrees with the rollout, however long node upgrades take."""

from dataclasses import dataclass, field
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peerupgrade.adapters.memory_store.slots import return_slot, take_slot
from peerupgrade.adapters.memory_store.state import StoreState, Transaction
from peerupgrade.adapters.memory_store.state import snapshot as snapshot_of
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.messages.requests import TakeSlot
from peerupgrade.core.model.member import MembershipState, Slot
from peerupgrade.core.model.rollout import TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.service import is_unconfirmed
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.rollout.commands import (
    ResumeRollout,
    StartRollout,
    apply_command,
    new_rollout,
)
from peerupgrade.core.rollout.forecast import After, forecast_rollout
from peerupgrade.core.rollout.order import should_hand_over
from peerupgrade.core.rollout.progress import rollout_view
from peerupgrade.core.rollout.rollback_command import StartDowngrade, new_downgrade
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

NOW_MS = 1_780_000_000_000
LAST = {"upgrade": "last"}


@dataclass
class World:
    """A cluster whose rollout is decided by the master's rules and the store's, step by step.

    Every turn takes as long as `takes_ms` says for the node; whoever the master hands over to is
    left to chance, and so is when somebody resumes.
    """

    view: object
    takes_ms: dict
    chance: Random
    patient: bool = True
    now_ms: int = NOW_MS
    taken: list = field(default_factory=list)  # who was taken down, who was down then, when
    resumed: list = field(default_factory=list)  # how many had been taken down by then
    ends_ms: dict = field(default_factory=dict)  # of the turns under way
    over_ms: int = 0
    estimates_ms: set = field(default_factory=set)  # of the end, whenever the master has waited

    def __post_init__(self):
        self.state = StoreState(
            self.view.record, dict(self.view.members), slots=dict(self.view.slots)
        )
        self.sure = set()

    def run(self):
        while self.state.record.rollout is not None:
            view = snapshot_of(self.state, self.now_ms, "server")
            step = rollout_decision(view, self.now_ms, self.sure)
            if step is not None:
                self._commit(step)
            elif should_hand_over(view, self.now_ms):
                self._hand_over()
            elif not self._slot(slot_request(view, self.now_ms, self.sure)):
                self._wait(view)
        self.over_ms = self.now_ms

    def _commit(self, step):
        self._write(step.record)
        if step.kind is DecisionKind.TURN_GIVEN:
            for turn in self.state.record.rollout.turns:
                if turn.node not in self.ends_ms:
                    self._take_down(turn.node)
        elif step.kind is DecisionKind.ROLLOUT_PAUSED:
            assert step.record.rollout.pause.by in ("canary", "stage")
            self.resumed.append(len(self.taken))
            self.now_ms += self.chance.randrange(5000) if self.patient else 0
            view = snapshot_of(self.state, self.now_ms, "server")
            self._write(
                replace(view.record, rollout=apply_command(view, ResumeRollout("ann")).rollout)
            )

    def _take_down(self, name):
        self.taken.append((name, set(self.ends_ms), self.now_ms))
        self.ends_ms[name] = self.now_ms + self.takes_ms[name]
        leaving = replace(self.state.members[name], membership=MembershipState.AWAY)
        Transaction(self.state, self.now_ms, "server").put_member(leaving)

    def _write(self, the_record):
        self.state.record = replace(the_record, revision=the_record.revision + 1)

    def _hand_over(self):
        the_record = self.state.record
        others = [
            one.id
            for one in self.state.members.values()
            if one.id != the_record.master and not is_unconfirmed(the_record, one)
        ]
        self._write(replace(the_record, master=self.chance.choice(sorted(others))))

    def _slot(self, request):
        if request is None:
            return False
        act = take_slot if isinstance(request, TakeSlot) else return_slot
        done = isinstance(act(Transaction(self.state, self.now_ms, "server"), request), Done)
        self.sure -= set(request.ids)
        self.sure |= set(request.ids) if done and isinstance(request, TakeSlot) else set()
        return done

    def _wait(self, view):
        """Until a turn ends, or time alone brings something."""
        if left_s := rollout_view(view).remaining_s:
            self.estimates_ms.add(self.now_ms + round(1000 * left_s) if left_s > 1 else 0)
        moments = [*self.ends_ms.values(), next_deadline_ms(view, self.now_ms, 0) or 0]
        self.now_ms = min(moment for moment in moments if moment > self.now_ms)
        for name in [name for name, end_ms in self.ends_ms.items() if end_ms <= self.now_ms]:
            del self.ends_ms[name]
            turn, one = self.state.record.rollout.turn_of(name), self.state.members[name]
            ended = (one.installed, TurnStep.UNDRAIN, TurnState.ENDED)
            back = replace(
                one,
                installed=turn.version,
                membership=MembershipState.SERVING,
                turn_progress=TurnProgress(turn.id, turn.version, *ended),
                joined_at_ms=self.now_ms,
            )
            Transaction(self.state, self.now_ms, "server").put_member(back)


clusters = st.lists(
    st.builds(
        lambda installed, zone, labels: {"installed": installed, "zone": zone, "labels": labels},
        st.sampled_from(["1.0", "1.1", "1.2", "1.3", "2.0", "3.0"]),
        st.sampled_from(["", "east", "west"]),
        st.sampled_from([{}, {}, {}, {"wave": "2"}, {"wave": "10"}, LAST]),
    ),
    min_size=1,
    max_size=9,
)
how = st.builds(
    Strategy,
    budget=st.integers(1, 4),
    budget_percent=st.sampled_from([0, 0, 0, 50, 100]),
    canary=st.sampled_from([0, 0, 0, 1, 2, 3]),
    soak_ms=st.sampled_from([0, 0, 700, 5000]),
    one_zone=st.booleans(),
    windows=st.sampled_from([(), (), ("sun 00:00-24:00",), ("22:00-22:01", "mon 05:00-06:00")]),
    order_by=st.sampled_from(["", "", "wave"]),
    not_before=st.sampled_from(["", "", "2026-01-01 UTC"]),
    bake_ms=st.sampled_from([0, 0, 9000]),
    stages=st.sampled_from(["", "", "", "1", "2:3s", "1:1s,50%,4:9s", "30%:1s,100%", "5,2"]),
)


def begin(nodes, strategy, skip, master):
    """The cluster before, and with the rollout in its record."""
    names = [f"n{number}" for number in range(len(nodes))]
    members = [
        member(name, one["installed"], zone=one["zone"], labels=one["labels"], joined_at_ms=1)
        for name, one in zip(names, nodes, strict=True)
    ]
    view = snapshot(record(master=names[master % len(names)]), *members, now_ms=NOW_MS)
    asked = StartRollout(
        V("2.0"), "ann", strategy=strategy, skip=tuple(sorted(set(skip) & set(names)))
    )
    rollout = new_rollout(view, view.record, asked)
    written = replace(view.record, rollout=rollout, revision=view.record.revision + 1)
    return view, rollout, replace(view, record=written)


skips = st.lists(st.sampled_from(["n0", "n3", "n5"]), max_size=2)
masters = st.integers(0, 8)


@settings(max_examples=300)
@given(clusters, how, skips, masters, st.randoms(use_true_random=False))
def test_order_and_waits_are_those_of_the_rollout(nodes, strategy, skip, master, rng):
    view, rollout, began = begin(nodes, strategy, skip, master)
    seen = forecast_rollout(view, rollout, rng.choice([0, 100]))
    world = World(began, {name: rng.randrange(1, 3000) for name in view.members}, rng)
    world.run()
    order = [name for batch in seen.batches for name in batch.members]
    assert [name for name, _, _ in world.taken] == order
    first_of = {batch.members[0]: batch.after for batch in seen.batches}
    budget = strategy.budget_for(len(nodes))
    for number, (name, down, _) in enumerate(world.taken):
        assert len(down) < budget
        assert not down or first_of.get(name, After.PLACE) is After.PLACE
        assert (number in world.resumed) == (first_of.get(name) is After.RESUME)


@given(clusters, how, skips, masters, st.randoms(use_true_random=False))
def test_batches_and_times_are_exact_if_all_turns_take_equally_long(
    nodes, strategy, skip, master, rng
):
    view, rollout, _ = begin(nodes, strategy, skip, master)
    assert_exact(view, rollout, rng)


@given(clusters, how, how, masters, st.randoms(use_true_random=False))
def test_a_rollback_is_forecast_exactly(nodes, forward, strategy, master, rng):
    _, _, began = begin([one | {"installed": "1.0"} for one in nodes], forward, (), master)
    world = World(began, {name: rng.randrange(1, 3000) for name in began.members}, rng)
    world.run()
    view = snapshot_of(world.state, world.now_ms, "server")
    rollout = new_rollout(view, view.record, StartRollout(V("1.0"), "ann", strategy=strategy))
    assert rollout.rollback
    assert_exact(view, rollout, rng)


@given(clusters, how, masters, st.randoms(use_true_random=False))
def test_a_downgrade_is_forecast_exactly(nodes, strategy, master, rng):
    view, _, _ = begin(nodes, strategy, (), master)
    asked = StartDowngrade(V("1.0"), "ann", strategy=replace(strategy, bake_ms=0))
    assert_exact(view, new_downgrade(view, view.record, asked), rng)


def assert_exact(view, rollout, rng):
    turn_ms = rng.randrange(1, 3000)
    seen = forecast_rollout(view, rollout, turn_ms)
    written = replace(view.record, rollout=rollout, revision=view.record.revision + 1)
    takes_ms = dict.fromkeys(view.members, turn_ms)
    world = World(replace(view, record=written), takes_ms, rng, patient=False, now_ms=view.now_ms)
    world.run()
    batches = {}
    for name, _, at_ms in world.taken:
        batches.setdefault(at_ms, []).append(name)
    assert [(one.begins_at_ms, [*one.members]) for one in seen.batches] == [*batches.items()]
    assert seen.ends_at_ms == world.over_ms
    assert world.estimates_ms <= {world.over_ms, 0}  # less than a second is shown as one


def batches(*members, master="", **strategy):
    view = snapshot(record(master=master), *members, now_ms=NOW_MS)
    rollout = new_rollout(
        view, view.record, StartRollout(V("2.0"), "ann", strategy=Strategy(**strategy))
    )
    return [(one.members, one.after) for one in forecast_rollout(view, rollout, 0).batches]


FOUR = [
    member(name, zone=zone) for name, zone in zip("abcd", ("z1", "z2", "z1", "z2"), strict=True)
]


@pytest.mark.parametrize(
    ("strategy", "expected"),
    [
        ({"budget": 4}, [("acbd", "place")]),
        ({"budget": 3}, [("acb", "place"), ("d", "place")]),
        ({"budget_percent": 50}, [("ac", "place"), ("bd", "place")]),
        ({"budget": 4, "canary": 1}, [("a", "place"), ("cbd", "resume")]),
        ({"budget": 2, "canary": 3}, [("ac", "place"), ("b", "place"), ("d", "resume")]),
        ({"budget": 4, "one_zone": True}, [("ac", "place"), ("bd", "all")]),
        ({"budget": 4, "stages": "1,50%:1h"}, [("a", "place"), ("c", "resume"), ("bd", "all")]),
        ({"budget": 4, "stages": "1,25%:1h"}, [("a", "place"), ("cbd", "resume")]),
        (
            {"budget": 1, "canary": 4},
            [("a", "place"), ("c", "place"), ("b", "place"), ("d", "place")],
        ),
    ],
)
def test_a_batch_uses_the_whole_budget(strategy, expected):
    assert batches(*FOUR, **strategy) == [(tuple(names), after) for names, after in expected]


def test_the_master_and_members_labelled_last_are_upgraded_alone():
    last = [member(name, labels=LAST) for name in "xy"]
    found = batches(*FOUR[:2], *last, member("m"), master="m", budget=5)
    assert found == [
        (("a", "b"), "place"),
        (("m",), "all"),
        (("x",), "all"),
        (("y",), "all"),
    ]


def test_one_zone_is_finished_before_the_next_one_begins():
    """Else it would depend on who is quick whether the last of a zone goes before the next zone."""
    mixed = zip("abcd", ("1.0", "1.1", "1.2", "1.3"), ("z1", "z2", "z1", "z1"), strict=True)
    members = [member(name, installed, zone=zone) for name, installed, zone in mixed]
    expected = [(("a", "c"), "place"), (("d",), "place"), (("b",), "all")]
    assert batches(*members, budget=2, one_zone=True) == expected


def test_waits_of_the_strategy_count_and_slots_of_others_do_not():
    view = snapshot(
        record(),
        *(member(name) for name in "ab"),
        now_ms=NOW_MS,
        slots={"a": Slot("a", "bob", 1, 1)},
    )
    strategy = Strategy(soak_ms=5000, bake_ms=60_000)
    seen = forecast_rollout(
        view, new_rollout(view, view.record, StartRollout(V("2.0"), "ann", strategy=strategy)), 1000
    )
    began = [one.begins_at_ms - NOW_MS for one in seen.batches]
    assert (began, seen.ends_at_ms - NOW_MS) == ([0, 6000], 67_000)


@pytest.mark.parametrize("state", TurnState)
def test_an_unfinished_turn_does_not_count(state):
    """Its end is among what is in the way, and the plan names that."""
    work = TurnProgress("0.1", V("1.5"), V("1.0"), TurnStep.INSTALL, state)
    assert batches(member("a", turn_progress=work), member("b")) == [
        (("a",), "place"),
        (("b",), "place"),
    ]
