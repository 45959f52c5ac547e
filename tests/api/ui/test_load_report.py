"""The report of a load test in a browser: its times can be read, and a failure stands out."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from peerupgrade.cli import main
from peerupgrade.cli.test import load_scenarios
from peerupgrade.loadtest.results import Raise, ScenarioResult

# The middle of each visible label of the first plot, and the place at which its curve rises.
PLACES = """plot => {
  const middle = (box) => box.x + box.width / 2, svg = plot.querySelector(":scope > svg");
  const labels = [...plot.querySelectorAll(".axis span")].filter((one) => one.offsetWidth);
  const { x, width } = svg.getBoundingClientRect();
  const rise = svg.querySelector(".curve").getAttribute("d").match(/H(\\d+)/)[1];
  const places = labels.map((one) => [one.innerText, middle(one.getBoundingClientRect())]);
  const overlaps = labels.some((one, at) => at
    && labels[at - 1].getBoundingClientRect().right > one.getBoundingClientRect().left);
  return { labels: Object.fromEntries(places), rise: x + width * rise / 1000, overlaps };
}"""


@pytest.fixture
def report(monkeypatch, tmp_path):
    """Run the command as if it had measured these times of one node; return the report's URL."""

    def run(*words, **measured):
        async def run_scenarios(_plan, results, *_):
            for name, times_ms in measured.items():
                results.scenarios.append(scenario := ScenarioResult(name))
                for ms in times_ms:
                    scenario.add(Raise("1.1", {"switched": {"n1": ms}}, [], 0, None))
            results.is_complete = True

        monkeypatch.setattr(load_scenarios, "run_scenarios", run_scenarios)
        file = tmp_path / "report.html"
        words = ["load-test", "--scenario", ",".join(measured), "--report", str(file), *words]
        with ThreadPoolExecutor(1) as thread:  # the browser's event loop runs in this one
            thread.submit(main, words).result()
        return file.as_uri()

    return run


def test_a_time_lies_between_the_labels_of_a_named_scale(open_page, report):
    page = open_page(report(steady=[41]))
    found = page.eval_on_selector(".curves", PLACES)
    assert list(found["labels"]) == ["10 ms", "20 ms", "50 ms", "100 ms"]
    assert found["labels"]["20 ms"] < found["rise"] < found["labels"]["50 ms"]
    assert all("logarithmic scale" in text for text in page.locator(".plot").all_inner_texts())
    assert "FAILED" not in page.inner_text("main")


@pytest.mark.parametrize("slowest_ms", [9, 90, 900, 9000, 90_000])
def test_labels_never_overlap(open_page, report, slowest_ms):
    page = open_page(report(steady=[2, slowest_ms]))
    for width in (360, 780, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        assert not page.eval_on_selector(".curves", PLACES)["overlaps"], width


def test_a_failed_limit_stands_out(open_page, report):
    page = open_page(report("--max-median-ms", "100", steady=[41], churn=[300]))
    assert page.title().startswith("FAILED")
    assert page.inner_text("h1 + p") == "FAILED: the load test has failed in churn."
    passed, failed = page.locator("li").all()
    assert failed.inner_text().startswith("churn FAILED: The median is 300.0 ms")
    colour = "one => getComputedStyle(one).color"
    assert passed.evaluate(colour) != failed.evaluate(colour)
