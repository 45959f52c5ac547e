"""Every kind of rollout, crossed with everything that can happen to it.

The nodes are upgraded in the order b, c, a. Each event happens during the turn of "b", except the
check, which fails on the last node. Abort, skip and retry follow a restart step that has failed.
The guide has the short form of `TABLE`, under "Ways out".
"""

import pytest

from peerupgrade.adapters.memory_store import decisions
from peerupgrade.api.outcome import Goal, outcome_of
from peerupgrade.api.responses import upgrade_response
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.explain.notifications import USUAL_EVENTS, new_changes
from peerupgrade.core.explain.why import find_blockers, without_false_alarms
from peerupgrade.core.messages.requests import SetFreezes, SetHold
from peerupgrade.core.model.checks import Check
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.rollout import commands
from peerupgrade.core.rollout.progress import rollout_states
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.simulated.rollouts import Rollouts, comes
from tests.simulated.scene import V

WAITS = None
BUTTONS = {  # of the live page, with the words by which a remedy advises them
    "retry": "upgrade retry ",
    "skip": "upgrade skip ",
    "rollback": "peerupgrade rollback",
    "resume": "upgrade resume",
    "release": "peerupgrade release",
    "exclude": "exclude ",
}
# What is notified after the start of the rollout, with a letter for each event.
LETTERS = {"rollout-paused": "P", "rollout-aborted": "A", "rollout-ended": "E", "raised": "R"}

# Kind and event -> the releases that serve on a, b and c ("-": none), the same with `run_listen`,
# the acting version, the same with `run_listen`, the exit code of `--wait`, the notifications.
TABLE = {
    ("upgrade", "abort"):          ("1 2 1", "1 1 1", 1, 1, 5, "PAE"),
    ("upgrade", "skip"):           ("2 2 2", "2 1 2", 2, 1, 0, "PE"),
    ("upgrade", "retry"):          ("2 2 2", "2 2 2", 2, 2, 0, "PE"),
    ("upgrade", "pause"):          ("1 2 1", "1 2 1", 1, 1, 5, "P"),
    ("upgrade", "freeze"):         ("1 2 1", "1 2 1", 1, 1, WAITS, ""),
    ("upgrade", "hold"):           ("2 2 2", "2 2 2", 1, 1, 0, "E"),
    ("upgrade", "failed check"):   ("2 2 2", "2 2 2", 1, 1, 5, "P"),
    ("upgrade", "dead node"):      ("1 2 -", "1 2 -", 1, 1, WAITS, ""),
    ("upgrade", "agent restart"):  ("2 2 2", "2 2 2", 2, 2, 0, "E"),
    ("upgrade", "by hand"):        ("2 2 2", "2 2 2", 2, 2, 0, "PE"),
    ("restart", "abort"):          ("1 1 1", "1 1 1", 1, 1, 5, "PAE"),
    ("restart", "skip"):           ("1 1 1", "1 1 1", 1, 1, 0, "PE"),
    ("restart", "retry"):          ("1 1 1", "1 1 1", 1, 1, 0, "PE"),
    ("restart", "pause"):          ("1 1 1", "1 1 1", 1, 1, 5, "P"),
    ("restart", "freeze"):         ("1 1 1", "1 1 1", 1, 1, WAITS, ""),
    ("restart", "hold"):           ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("restart", "failed check"):   ("1 1 1", "1 1 1", 1, 1, 5, "P"),
    ("restart", "dead node"):      ("1 1 -", "1 1 -", 1, 1, WAITS, ""),
    ("restart", "agent restart"):  ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("restart", "by hand"):        ("2 2 2", "2 2 2", 2, 2, 0, "PE"),
    ("task", "abort"):             ("1 1 1", "1 1 1", 1, 1, 5, "PAE"),
    ("task", "skip"):              ("1 1 1", "1 1 1", 1, 1, 0, "PE"),
    ("task", "retry"):             ("1 1 1", "1 1 1", 1, 1, 0, "PE"),
    ("task", "pause"):             ("1 1 1", "1 1 1", 1, 1, 5, "P"),
    ("task", "freeze"):            ("1 1 1", "1 1 1", 1, 1, WAITS, ""),
    ("task", "hold"):              ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("task", "failed check"):      ("1 1 1", "1 1 1", 1, 1, 5, "P"),
    ("task", "dead node"):         ("1 1 -", "1 1 -", 1, 1, WAITS, ""),
    ("task", "agent restart"):     ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("task", "by hand"):           ("2 2 2", "2 2 2", 2, 2, 0, "PE"),
    ("rollback", "abort"):         ("2 1 2", "2 2 2", 1, 1, 5, "PAE"),
    ("rollback", "skip"):          ("1 1 1", "1 2 1", 1, 1, 0, "PE"),
    ("rollback", "retry"):         ("1 1 1", "1 1 1", 1, 1, 0, "PE"),
    ("rollback", "pause"):         ("2 1 2", "2 1 2", 1, 1, 5, "P"),
    ("rollback", "freeze"):        ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("rollback", "hold"):          ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("rollback", "failed check"):  ("1 1 1", "1 1 1", 1, 1, 5, "P"),
    ("rollback", "dead node"):     ("2 1 -", "2 1 -", 1, 1, WAITS, ""),
    ("rollback", "agent restart"): ("1 1 1", "1 1 1", 1, 1, 0, "E"),
    ("rollback", "by hand"):       ("1 1 1", "1 1 1", 1, 1, 0, "PE"),
}  # fmt: skip

# Kind -> its command, and how its start and its end are notified.
KINDS = {
    "upgrade": (commands.StartRollout(V("2.0"), "ann"), "rollout to 2.0", "upgrade to 2.0"),
    "restart": (commands.StartTask("restart", "ann"), "task restart", "(restart"),
    "task": (commands.StartTask("patch", "ann"), "task patch", "task patch"),
    "rollback": (StartDowngrade(V("1.0"), "ann"), "downgrade to 1.0", "downgrade to 1.0"),
}
CHECK = Check(name="errors", at_most=0.5, samples=2, interval_s=0.4)


class Cell(Rollouts):
    """A cluster in which a rollout of one kind has just begun."""

    def __init__(self, kind, names="abc", *, listens=False):
        config = {"restarts": True, "prepares": True, "checks": (CHECK,), "takes_over": listens}
        config["check_in_s"] = 5.0
        super().__init__(names, None, installed="2.0" if kind == "rollback" else "1.0", **config)
        self.run(12.0 if kind == "rollback" else 0.0)
        comes(self, lambda: self.record.upgrade is None)
        self.kind, self._history_before = kind, len(self.cluster.store.state.history)
        self.steer(KINDS[kind][0])
        self.goal = Goal(self.rollout.id)

    def fail_restart(self):
        self.come_to("b", TurnStep.RESTART)
        self.cluster._own("b").rejects = str(self.cluster.hosts["b"].installed)
        comes(self, lambda: self.rollout.pause is not None)
        self.cluster._own("b").rejects = ""

    def install_by_hand(self):
        """Pause, install a release on all nodes that lack it, and resume."""
        self.steer(commands.PauseRollout("bob", "by hand"))
        comes(self, lambda: not self.rollout.turns)
        version = "1.0" if self.kind == "rollback" else "2.0"
        for name, host in dict(self.cluster.hosts).items():
            if str(host.installed) != version:
                self.in_place(name, version)
        self.run(3.0)
        self.steer(commands.ResumeRollout("bob"))

    def let_happen(self, event):
        after_failure = {
            "abort": commands.AbortRollout("bob"),
            "skip": commands.SkipNode("b", "bob"),
            "retry": commands.RetryNode("b", "bob"),
        }
        if event in after_failure:
            self.fail_restart()
            self.steer(after_failure[event])
            return
        self.come_to("b", TurnStep.VERIFY)
        match event:
            case "pause":
                self.steer(commands.PauseRollout("bob", "looking"))
            case "freeze":
                freeze = Freeze("today", 0, 2**41, "bob", "holidays")
                self.operate(SetFreezes(self.record.revision, (freeze,), "frozen", "bob", ""))
            case "hold":
                self.operate(SetHold("bob", "looking"))
            case "failed check":
                self.cluster._own("a").errors = 1.0
            case "dead node":
                self.cluster.kill("c")
            case "agent restart":
                self.upgrade("b", None)
            case "by hand":
                self.install_by_hand()

    def serving(self):
        memberships = [host.node and host.node.membership for host in self.cluster.hosts.values()]
        return " ".join(
            str(one.config.installed)[0] if one and one.operating else "-" for one in memberships
        )

    def blockers(self):
        now_ms = self.cluster.store_now_ms
        return without_false_alarms(find_blockers(self.snapshot, now_ms), now_ms)

    def exit_code(self):
        now_ms = self.cluster.store_now_ms
        report = ClusterReport(tuple(self.blockers()), True, now_ms, "", self.snapshot, now_ms)
        verdict = outcome_of(self.goal, upgrade_response(report, None))
        return WAITS if verdict is None else 5 if verdict.failure else 0

    def notifications(self):
        entries = list(enumerate(self.cluster.store.state.history))[self._history_before :]
        history = [{**entry, "id": str(number)} for number, entry in reversed(entries)]
        return new_changes(history, {"history": "none"}, USUAL_EVENTS, 0)


@pytest.mark.parametrize("listens", [False, True], ids=["alone", "run_listen"])
@pytest.mark.parametrize(("kind", "event"), TABLE)
def test_cell(kind, event, listens):
    scene = Cell(kind, listens=listens)
    scene.let_happen(event)
    scene.run(22.0)
    *serving, acting, acting_listening, code, letters = TABLE[kind, event]
    acting = acting_listening if listens else acting
    assert (scene.serving(), scene.acting) == (serving[listens], f"{acting}.0"), scene.awaited()
    assert scene.exit_code() == code, scene.awaited()
    for blocker in scene.blockers():
        advised = tuple(name for name, words in BUTTONS.items() if words in blocker.remedy)
        assert blocker.actions == (() if blocker.in_progress else advised), blocker.remedy
    start, *told = scene.notifications()
    assert start.text == KINDS[kind][1]
    events = [LETTERS[one.event] for one in told if one.event in LETTERS]
    assert "".join(events).replace("R", "") == letters
    assert ("R" in events) == (acting == 2)
    assert all(KINDS[kind][2] in one.text for one in told if one.event == "rollout-ended")


@pytest.mark.parametrize("kind", ["restart", "task"])
def test_a_node_that_was_left_out_after_a_failure_runs_the_task_again_on_a_retry(kind):
    scene = Cell(kind)
    scene.steer(commands.ChangeRollout({"failures": 1, "soak_ms": 60_000}, "bob"))
    scene.come_to("b", TurnStep.RESTART)
    scene.cluster._own("b").rejects = "1.0"
    comes(scene, lambda: scene.rollout.failed)
    scene.cluster._own("b").rejects = ""
    comes(scene, lambda: not scene.rollout.turns)
    assert rollout_states(scene.snapshot) == {"skipped": 1, "waiting": 2}
    scene.steer(commands.RetryNode("b", "bob"))
    scene.steer(commands.PauseRollout("bob", "a resume forgets the failures"))
    scene.steer(commands.ResumeRollout("bob"))
    scene.steer(commands.ChangeRollout({"soak_ms": 0}, "bob"))
    comes(scene, lambda: scene.exit_code() is not WAITS)
    history = scene.cluster.store.state.history
    assert [entry["inputs"][0] for entry in history if entry["kind"] == "turn given"] == [*"bbca"]
    assert (scene.exit_code(), scene.record.task_end.skipped) == (0, ())


def test_the_table_has_every_kind_that_takes_nodes_down():
    in_table = {Cell(kind).rollout.kind for kind, event in TABLE if event == "abort"}
    assert in_table == set(RolloutKind) - {RolloutKind.PREPARATION}


@pytest.mark.parametrize("names", ["a", "abc"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_healthy_rollout_never_asks_for_an_operator(kind, names):
    scene, asked = Cell(kind, names), set()
    judged = scene.judge

    def judge_and_look():
        asked.update(one.evidence for one in scene.blockers() if not one.in_progress)
        return judged()

    scene.judge = judge_and_look
    comes(scene, lambda: scene.exit_code() is not WAITS)
    assert (scene.exit_code(), asked) == (0, set())


def test_a_master_whose_commit_is_refused_backs_off_and_says_why(monkeypatch):
    """As when the store's copy of a rule disagrees with the master's."""
    scene, rule, attempts = Rollouts(), decisions._violated_rule, []

    def refuse_raises(tx, record, new):
        if new.acting == record.acting:
            return rule(tx, record, new)
        attempts.append(tx.now_ms)
        return Rule.HELD_BY_ROLLOUT

    with monkeypatch.context() as patch:
        patch.setattr(decisions, "_violated_rule", refuse_raises)
        scene.run(30.0)
        assert 5 < len(attempts) < 15
        assert ("commit_refused", "") in scene.awaited()
        attempts.clear()
        for _ in range(10):  # each change of the record lets the master decide again
            scene.operate(SetFreezes(scene.record.revision, (), "frozen", "bob", ""))
            scene.run(0.1)
        assert len(attempts) <= 1
    assert scene.ended()
    assert (scene.acting, scene.awaited()) == ("2.0", [])


def test_the_version_does_not_rise_before_the_last_node_is_judged():
    scene = Cell("upgrade")
    scene.cluster._own("a").errors = 1.0
    scene.come_to("a", TurnStep.UNDRAIN)
    scene.run(2.0, but=[("stepped", "a")])
    scene.run(15.0)
    assert (scene.acting, scene.rollout.pause.by) == ("1.0", "a")


def test_an_abort_after_the_last_node_holds_the_version():
    """The checks end with the rollout, and nothing else would keep the version from rising."""
    scene = Cell("upgrade")
    scene.let_happen("failed check")
    scene.run(22.0)
    scene.steer(commands.AbortRollout("bob"))
    scene.run(3.0)
    assert (scene.rollout, scene.acting, scene.awaited()) == (None, "1.0", [("hold", "")])
    scene.steer(commands.AbortRollout("bob", rollback=True))
    assert scene.ended(version="1.0")


@pytest.mark.parametrize("kind", KINDS)
def test_waiting_fails_if_every_node_is_left_out(kind):
    scene = Cell(kind)
    for name in "abc":
        scene.steer(commands.SkipNode(name, "bob"))
    scene.run(3.0)
    assert (scene.rollout, scene.exit_code()) == (None, 5)
    assert scene.acting == ("2.0" if kind == "rollback" else "1.0")


def test_waiting_fails_after_the_rollback_of_a_colleague_but_not_for_that_colleague():
    scene = Cell("upgrade")
    scene.come_to("c", TurnStep.DRAIN)
    scene.steer(commands.AbortRollout("bob", rollback=True))
    assert scene.ended(version="1.0")
    assert scene.exit_code() == 5
    scene.goal = Goal(scene.goal.rollout_id, rolls_back=True)
    assert scene.exit_code() == 0


def test_waiting_lasts_until_all_have_switched_and_fails_if_one_does_not():
    scene = Cell("upgrade")
    scene.cluster._own("c").refuses = "2.0"
    comes(scene, lambda: scene.acting == "2.0")
    assert (scene.rollout, scene.exit_code()) == (None, WAITS)
    scene.run(12.0)
    assert scene.exit_code() == 5
