"""Programs in the README and the guide print what the page says; its settings are valid."""

import os
import subprocess
import sys

import pytest

from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.cli.fleet.clusters import read_fleet
from peerupgrade.testing.upgradetest.plan import read_plan
from tests.guide.blocks import PAGES, blocks

PROGRAMS = {
    f"{page} {number}": (block.text, printed)
    for page in PAGES
    for number, (block, printed) in enumerate(zip(blocks(page), blocks(page)[1:], strict=False))
    if block.language == "python" and not block.file
}
SETTINGS = [(page, block) for page in PAGES for block in blocks(page) if block.language == "toml"]


@pytest.fixture(scope="module")
def running(request, tmp_path_factory):
    """Name -> the process of the program. They run side by side, because most of them wait."""
    plain = {k: v for k, v in os.environ.items() if not k.startswith("PEERUPGRADE_")}
    started = {}
    for item in request.session.items:
        if item.path == request.path and "program" in getattr(item, "fixturenames", ()):
            name, directory = item.callspec.params["program"], tmp_path_factory.mktemp("program")
            (directory / "run").mkdir(mode=0o700)
            started[name] = subprocess.Popen(
                [sys.executable, "-c", PROGRAMS[name][0]],
                env={
                    **plain,
                    "XDG_STATE_HOME": str(directory / "state"),
                    "XDG_RUNTIME_DIR": str(directory / "run"),
                },
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )
    yield started
    for process in started.values():
        process.kill()
        process.communicate()


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_prints_what_the_page_says(running, program):
    printed, errors = running[program].communicate(timeout=120)
    _, expected = PROGRAMS[program]
    assert running[program].returncode == 0, errors
    assert (expected.language, printed) == ("text", expected.text)


@pytest.mark.parametrize(("page", "block"), SETTINGS, ids=[page for page, _ in SETTINGS])
def test_settings_of_the_guide_are_valid(page, block, tmp_path):
    file = tmp_path / "settings.toml"
    file.write_text(block.text)
    if "[[clusters]]" in block.text:
        read_fleet(file)
    elif "test-upgrade]" in block.text:
        read_plan(file, {"from": "main"})
    else:
        read_configuration({}, str(file))
