"""What `load-test` makes of given measurements: percentiles, limits, a baseline and the page."""

import json
import re
from types import SimpleNamespace

import pytest

from peerupgrade.cli import main
from peerupgrade.loadtest.baseline import compare
from peerupgrade.loadtest.results import Raise, ScenarioResult, Times

USUAL = (100, 104, 96, 110, 90)


@pytest.fixture
def run(monkeypatch, capsys):
    """Run the command as if it had measured these times of one node, by scenario."""

    def run(*words, busy_ms=0, **measured):
        async def run_scenarios(plan, results, *_):
            for name in plan.scenarios:
                results.scenarios.append(scenario := ScenarioResult(name))
                for ms in measured[name]:
                    scenario.add(Raise("1.1", {"switched": {"n1": ms}}, [], busy_ms, None))
            results.is_complete, results.conditions.store = True, "<script>"

        monkeypatch.setattr("peerupgrade.cli.test.load_scenarios.run_scenarios", run_scenarios)
        status = main(["load-test", "--scenario", ",".join(measured), *map(str, words)])
        return status, capsys.readouterr().out

    return run


def test_percentiles_are_samples():
    assert Times.of(range(200, 0, -1)) == Times(200, 100.5, 180, 198, 200)


@pytest.mark.parametrize(("samples", "marked"), [(9, 2), (99, 1), (100, 0)])
def test_a_percentile_that_is_only_the_maximum_is_marked(run, samples, marked):
    assert len(re.findall(r"\d\*", run(steady=[50] * samples)[1])) == marked


@pytest.mark.parametrize(("busy_ms", "is_said"), [(80, True), (20, False)])
def test_it_says_when_its_machine_was_the_bottleneck(run, busy_ms, is_said):
    assert ("bottleneck in steady" in run(steady=USUAL, busy_ms=busy_ms)[1]) == is_said


@pytest.mark.parametrize(
    ("limits", "exceeded"),
    [
        ("--max-median-ms 200", ["churn"]),
        ("--max-median-ms 200 --max-median-ms churn=3000", []),
        ("--max-p99-ms steady=105", ["steady"]),
    ],
)
def test_limits_hold_for_each_scenario(run, limits, exceeded):
    status, printed = run("--json", *limits.split(), steady=USUAL, churn=[3000])
    assert [one["name"] for one in json.loads(printed)["scenarios"] if one["exceeded"]] == exceeded
    assert status == (5 if exceeded else 0)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize(
    ("times", "verdict"),
    [
        ([200, 210, 190, 220, 180], "slower"),
        ([50, 52, 48, 55, 45], "faster"),
        ([115, 116, 117, 118, 119], "noise"),
        ([50, 95, 200, 300, 400], "noise"),
    ],
)
def test_a_baseline_tells_a_difference_from_noise(run, tmp_path, times, verdict, encoding):
    baseline = tmp_path / "baseline.json"
    baseline.write_text(run("--json", steady=USUAL)[1], encoding)
    assert run("--baseline", baseline, steady=times)[0] == 0
    status, printed = run("--json", "--baseline", baseline, "--fail-if-slower", steady=times)
    assert json.loads(printed)["scenarios"][0]["differences"][0]["verdict"] == verdict
    assert status == (5 if verdict == "slower" else 0)


@pytest.mark.parametrize("before", [(100, 104, 96, 900, 90), (100, 700, 96, 900, 90)])
def test_hiccups_in_the_baseline_do_not_hide_a_doubling(run, tmp_path, before):
    baseline = tmp_path / "baseline.json"
    baseline.write_text(run("--json", steady=before)[1])
    assert run("--baseline", baseline, "--fail-if-slower", steady=[2 * ms for ms in USUAL])[0] == 5


def test_a_comparison_that_cannot_tell_shows_both_medians_and_what_helps(run, tmp_path):
    baseline = tmp_path / "baseline.json"
    baseline.write_text(run("--json", steady=USUAL)[1])
    said = " ".join(run("--baseline", baseline, steady=[50, 95, 200, 300, 400])[1].split())
    assert re.search(r"200 ms instead of 100 \(cannot tell.*more --versions", said)


@pytest.mark.parametrize(
    ("settings", "named", "is_warned"),
    [
        ("gossip_between_machines = false", "gossip, gossip_between_machines", True),
        ("gossip_between_machines = true\nbake_s = 9\nrun = 'app'", "bake_s, gossip, run", False),
        ("ephemeral = true", "bake_s, ephemeral, gossip, gossip_between_machines", True),
    ],
)
def test_it_names_the_settings_in_which_it_differs(run, tmp_path, settings, named, is_warned):
    config = tmp_path / "node.toml"
    config.write_text(f'store = "redis://127.1:1"\nlease_s = 9\n{settings}')  # counts as remote
    said = " ".join(run("--config", config, "--hosts", "a", **{"lost-broadcast": USUAL})[1].split())
    assert f"differs from your settings in {named}." in said
    assert ("does not hold for your nodes" in said) == is_warned


def test_a_comparison_that_could_not_fail_is_refused(run, tmp_path):
    baseline = tmp_path / "baseline.json"
    baseline.write_text(run("--json", steady=USUAL, churn=USUAL[:2])[1])
    options = ("--baseline", baseline, "--fail-if-slower")
    assert run(*options, "--versions", 4, steady=USUAL)[0] == 2
    assert run(*options, churn=USUAL)[0] == 2


def test_the_page_stands_alone_and_shows_nodes_that_were_left_behind(run, tmp_path):
    run("--nodes", 4, "--report", tmp_path / "report.html", steady=[10, 100])
    page = (tmp_path / "report.html").read_text()
    assert 'd="M0 1000H0V875H1000V750H1000"' in page  # two of eight expected samples
    assert not re.search(r"<script|https?:|url\(|src=", page)


@pytest.mark.parametrize(("switched", "verdict"), [(0.2, "noise"), (1, "slower")])
def test_gossip_that_waits_for_a_faster_raise_is_not_slower(switched, verdict):
    def results(**factors):
        scenario = ScenarioResult("steady")
        for ms in USUAL:
            times_ms = {moment: {"n1": ms * factor} for moment, factor in factors.items()}
            scenario.add(Raise("1.1", times_ms, [], 0, None))
        return SimpleNamespace(scenarios=[scenario])

    compare(results(heard=1, switched=1), now := results(heard=3, switched=switched))
    assert {one.moment: one.verdict for one in now.scenarios[0].differences}["heard"] == verdict


def test_the_report_begins_with_its_answer_and_ends_with_its_caveats(run, tmp_path):
    printed = run("--report", tmp_path / "report.html", steady=USUAL, busy_ms=80)[1]
    said = " ".join(printed.split())
    assert said.startswith(
        "steady: every node switched in 5 raises, and none early. The median node needed 100 ms"
        " from the last upgrade, and the slowest 110 ms."
    )
    for text, table in ((said, "MEDIAN"), ((tmp_path / "report.html").read_text(), "<table>")):
        assert text.index("the slowest 110 ms") < text.index(table) < text.index("bottleneck")
