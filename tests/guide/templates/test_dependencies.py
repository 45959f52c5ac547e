"""The package installs where its users need it: in a small image, and beside Celery."""

import asyncio
import shlex
import sys
import tomllib
from pathlib import Path

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.guide.blocks import blocks
from tests.guide.templates.test_install import run

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")
# Each release joins, becomes active, and reads what the first one has written.
CONTAINER = """
import asyncio, sys
import peerupgrade, peerupgrade.integrations.asgi

store, release = sys.argv[1:]
node = peerupgrade.Node(peerupgrade.Settings(
    store=store, ephemeral=True, installed=release, bake_s=0.5, quarantine_s=0.1))
notes = node.collection("notes")
notes.format("1.0")
if release == "2.0":
    notes.format("2.0", upgrade=str.upper, downgrade=str.lower)

async def main():
    async with node:
        if release == "1.0":
            await notes.put("a", "hello")
        while (note := await notes.get("a")).format != release:
            await asyncio.sleep(0.05)
        async with node.guard():
            print(note.value, node.is_active(release), node.status().acting)

asyncio.run(main())
"""


def small_installation():
    """Return the requirements that the guide gives for a small image."""
    (block,) = [one for one in blocks("containers") if "--no-deps" in one.text]
    command = shlex.split(block.text.replace("\\\n", ""))
    assert command[:5] == ["RUN", "pip", "install", "--no-deps", "./peerupgrade-*.whl"]
    return command[5:]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    directory = tmp_path_factory.mktemp("wheel")
    run(*PIP, "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", directory, ".")
    return next(directory.glob("*.whl"))


def python_with(directory, *arguments):
    run(sys.executable, "-m", "venv", "--without-pip", directory / "venv")
    run(*PIP, "--python", directory / "venv", "install", "--no-compile", *arguments)
    return directory / "venv/bin/python"


async def upgrade(python, directory):
    async with EmbeddedServer(directory / "store") as store:
        for release, note in (("1.0", "hello"), ("2.0", "HELLO")):
            said = run(python, "-I", "-B", "-c", CONTAINER, store.url, release, timeout=120)
            assert said.split() == [note, "True", release]


def test_the_small_installation_has_the_ranges_of_the_package():
    project = tomllib.loads(Path("pyproject.toml").read_text())["project"]
    assert set(small_installation()) < set(project["dependencies"])


@pytest.mark.trial
def test_the_small_installation_does_an_upgrade(wheel, tmp_path):
    asyncio.run(upgrade(python_with(tmp_path, "--no-deps", wheel, *small_installation()), tmp_path))
    files = [path for path in (tmp_path / "venv/lib").rglob("*") if path.is_file()]
    assert sum(path.stat().st_size for path in files) < 15_000_000


@pytest.mark.trial
@pytest.mark.parametrize(
    "platform", ["musllinux_1_2_x86_64", "musllinux_1_2_aarch64", "manylinux2014_x86_64"]
)
def test_the_small_installation_needs_no_compiler(platform, tmp_path):
    options = ("--only-binary", ":all:", "--platform", platform, "--dest", tmp_path)
    run(*PIP, "download", *options, *small_installation())
    assert len(list(tmp_path.glob("*.whl"))) == len(small_installation())  # they need no others


@pytest.mark.trial
def test_it_works_beside_celery_and_its_old_redis_client(wheel, tmp_path):
    python = python_with(tmp_path, wheel, "celery[redis]==5.5.3")
    assert run(python, "-c", "import redis; print(redis.__version__)") == "5.2.1\n"
    asyncio.run(upgrade(python, tmp_path))
