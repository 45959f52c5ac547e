"""An embedded node loads the code for operators late, and never from another release's files."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import peerupgrade

# It asks its own node from a thread, and prints what it has seen.
PROGRAM = """
import asyncio, json, pathlib, shutil, sys, urllib.request
import peerupgrade, peerupgrade.integrations.asgi

LATE = ("aiohttp", "peerupgrade.api.server", "peerupgrade.core.planning", "peerupgrade.guide",
        "peerupgrade.runtime.operators.operations", "peerupgrade.api.ui")
home, event, installs = sys.argv[1:]

class Slow:
    "Makes the import of aiohttp last until the event loop has run meanwhile."
    def find_spec(self, name, *_):
        if name == "aiohttp" and installs == "False":
            asyncio.run_coroutine_threadsafe(asyncio.sleep(0), self.loop).result(30)

def ask(url):
    try:
        with urllib.request.urlopen(url + "/v1/acting", timeout=60) as answer:
            return answer.status
    except OSError:
        return "no connection"

async def main():
    node = peerupgrade.Node(peerupgrade.Settings(name="a", installed="1.0", state_dir=home))
    if installs == "True":
        node.on_turn("install")(lambda context: None)
    async with node:
        url = await node.serve()
        async with node.guard():
            node.is_active("1.0"), node.status()
        seen = {"loaded": [name for name in LATE if name in sys.modules]}
        source = pathlib.Path(peerupgrade.__file__)
        if event in ("replaced", "half replaced"):
            installed = source.parents[1] / "peerupgrade-99.0.dist-info"
            installed.mkdir()
            file = "METADATA" if event == "replaced" else "INSTALLER"
            (installed / file).write_text("Version: 99.0")
        elif event == "removed":
            shutil.rmtree(source.parent)
        Slow.loop = asyncio.get_running_loop()
        sys.meta_path.insert(0, Slow())
        seen["answers"] = [await asyncio.to_thread(ask, url) for _ in range(2)]
        async with node.guard():
            print(json.dumps(seen | {"gate": node.is_active("1.0")}))

asyncio.run(main())
"""


def run_program(tmp_path, event, *, installs=False):
    shutil.copytree(Path(peerupgrade.__file__).parent, tmp_path / "peerupgrade")
    command = [sys.executable, "-c", PROGRAM, tmp_path / "state", event, str(installs)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout), done.stderr


def test_the_server_is_loaded_for_its_first_client_while_the_program_runs(tmp_path):
    seen, _ = run_program(tmp_path, "nothing")
    assert seen == {"loaded": [], "answers": [200, 200], "gate": True}


@pytest.mark.parametrize("event", ["replaced", "half replaced", "removed"])
def test_after_a_change_of_the_installation_only_the_interface_is_lost(tmp_path, event):
    seen, log = run_program(tmp_path, event)
    assert seen == {"loaded": [], "answers": ["no connection"] * 2, "gate": True}
    assert "restart the program" in log


def test_a_node_that_installs_releases_keeps_its_interface(tmp_path):
    seen, _ = run_program(tmp_path, "replaced", installs=True)
    assert seen["answers"] == [200, 200]
