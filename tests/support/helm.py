"""Runs Helm on the chart."""

import json
import re
import subprocess
from pathlib import Path

from tests.support.programs import program

CHART = Path(__file__).parents[2] / "peerupgrade" / "guide" / "templates" / "chart"
_KIND = re.compile(r"^kind: (\w+)", re.MULTILINE)


class HelmError(Exception):
    """Helm has refused; the message is its output."""


def run(*words, given=""):
    command = [program("helm"), *words]
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if done.returncode:
        raise HelmError(done.stdout + done.stderr)
    return done.stdout


def render(release="myapp", chart=CHART, **values):
    """Return the objects of a release as YAML, in the order of the template, not that of Helm."""
    text = run("template", release, chart, "--values", "-", given=json.dumps(values))
    objects = re.split(r"^---\n# Source: .*\n", text, flags=re.MULTILINE)[1:]
    kinds = _KIND.findall((CHART / "templates" / "cluster.yaml").read_text())
    return "---\n".join(sorted(objects, key=lambda one: kinds.index(_KIND.search(one)[1])))
