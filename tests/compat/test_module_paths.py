"""Every module path that a released guide, template or entry point names can still be imported."""

import pickle
import re
import subprocess
import sys
import zipfile

import pytest

from peerupgrade.runtime.collections.collection import Record
from tests.support.releases import DIRECTORY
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


def test_what_a_release_names_can_be_imported():
    paths = {path for wheel in DIRECTORY.glob("*/*.whl") for path in named_in(wheel)}
    # One each from the guide, from a template and from the entry points.
    assert {
        "peerupgrade.Node",
        "peerupgrade.agent.config.hosts",
        "peerupgrade.testing.plugin",
    } <= paths
    program = "import pkgutil, sys; list(map(pkgutil.resolve_name, sys.argv[1:]))"
    subprocess.run([sys.executable, "-c", program, *sorted(paths)], check=True, timeout=WAIT_S)


@pytest.mark.parametrize(
    "program",
    [
        "from peerupgrade.data.collection import Collection, Record, WriteBatch",
        "import peerupgrade.data.collection; peerupgrade.data.collection.WriteBatch",
    ],
)
def test_the_old_module_of_collections_can_be_the_first_import(program):
    subprocess.run([sys.executable, "-c", program], check=True, timeout=WAIT_S)


def test_a_pickle_finds_the_class_of_records_under_its_old_path():
    assert pickle.loads(b"cpeerupgrade.data.collection\nRecord\n.") is Record
