"""Every module path in the last release's guide, templates and entry points can be imported."""

import re
import subprocess
import sys
import zipfile

from tests.support.releases import last_wheel
from tests.support.waiting import WAIT_S

_PATH = re.compile(r"(?<![\w/.-])peerupgrade(?:\.\w+)+(?::\w+)?")
_IMPORT = re.compile(r"from (peerupgrade[\w.]*) import (\w+(?:, \w+)*)")
_NO_MODULES = {"peerupgrade.service", "peerupgrade.toml", "peerupgrade.steps"}  # files and a group


def named_in(wheel):
    with zipfile.ZipFile(wheel) as archive:
        files = [name for name in archive.namelist() if not name.endswith((".py", ".png"))]
        text = "\n".join(archive.read(name).decode() for name in files)
    imported = {
        f"{module}.{name}" for module, names in _IMPORT.findall(text) for name in names.split(", ")
    }
    return {*_PATH.findall(text), *imported} - _NO_MODULES


def test_what_the_last_release_names_can_be_imported():
    paths = named_in(last_wheel())
    # One each from the guide, from a template and from the entry points.
    assert {
        "peerupgrade.Node",
        "peerupgrade.agent.config.hosts",
        "peerupgrade.testing.plugin",
    } <= paths
    program = "import pkgutil, sys; list(map(pkgutil.resolve_name, sys.argv[1:]))"
    subprocess.run([sys.executable, "-c", program, *sorted(paths)], check=True, timeout=WAIT_S)
