"""The alerts fire when they should, and the dashboard shows what nodes export."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from peerupgrade.api.metrics import MetricName

DEPLOY = Path(__file__).parents[3] / "peerupgrade" / "guide" / "templates"
ALERTS, DASHBOARD = DEPLOY / "alerts.yaml", DEPLOY / "grafana.json"


@pytest.fixture
def promtool():
    found = shutil.which("promtool")
    if found is None:
        pytest.skip("apt install prometheus")

    def run(*words):
        done = subprocess.run([found, *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    return run


def expressions():
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel["targets"]]


def test_alerts_fire_when_they_should(promtool, tmp_path):
    cases = tmp_path / "cases.yaml"
    text = (Path(__file__).parent / "alerts.yaml").read_text()
    cases.write_text(text.replace("RULES", str(ALERTS)))
    promtool("test", "rules", cases)


def test_every_expression_of_the_dashboard_is_valid(promtool, tmp_path):
    rules = [
        {"record": f"panel:{number}", "expr": expr.replace("$job", "blue")}
        for number, expr in enumerate(expressions())
    ]
    path = tmp_path / "rules.yaml"
    path.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", path)


@pytest.mark.parametrize("path", [ALERTS, DASHBOARD], ids=lambda path: path.name)
def test_every_metric_that_is_used_exists(path):
    used = set(re.findall(r"\bpeerupgrade_(\w+)(?=[\[{ )]|\\)", path.read_text()))
    plain = {re.sub(r"_(bucket|sum|count)$", "", name) for name in used}
    assert plain
    assert plain <= {str(one) for one in MetricName}
