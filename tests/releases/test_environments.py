"""The pip step goes on with the backups and markers that a kept release has left on the disk."""

import subprocess

import pytest

from peerupgrade.agent.steps.pip import Pip
from peerupgrade.runtime.program.turn_callbacks import TurnContext
from tests.releases.fill_environments import complete, offer_releases
from tests.releases.samples import left_by, sample_of
from tests.releases.stored import restore_files

pytestmark = pytest.mark.asyncio

WITHOUT_BACKUPS = ("0.1.0", "0.2.0.dev0")


class Environment:
    def __init__(self, directory):
        self.directory, self.step = directory, Pip({"package": "shop", "venv": str(directory)})

    async def install(self, version, before):
        return await self.step.install(TurnContext("install", version, before, 1))

    async def versions(self):
        """Return the versions that the step reports, and that the modules of the package have."""
        code = "import shop; print(shop.early, shop.late)"
        printed = subprocess.check_output([self.directory / "bin/python", "-c", code], text=True)
        return {await self.step.installed(), *printed.split()}


@pytest.fixture
def reopen(release, tmp_path, monkeypatch):
    for name, value in offer_releases(tmp_path / "index").items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")  # both versions have files of one size

    def environment(name):
        restore_files(sample_of(release, "environments", name), tmp_path / "venv")
        complete(tmp_path / "venv")
        return Environment(tmp_path / "venv")

    return environment


@left_by("environments", "installed", "0.2.0.dev1")
async def test_a_rollback_restores_the_backup(reopen, release):
    environment = reopen("installed")
    assert await environment.versions() == {"2.0"}
    said = await environment.install("1.0", before="2.0")
    assert await environment.versions() == {"1.0"}
    assert ("as it was before" in said) == (release not in WITHOUT_BACKUPS)


@left_by("environments", "repeated", "0.5.0")
async def test_a_rollback_is_not_misled_by_the_backup_of_a_repeated_step(reopen):
    environment = reopen("repeated")
    await environment.install("1.0", before="2.0")
    assert await environment.versions() == {"1.0"}


@left_by("environments", "interrupted", "0.2.0.dev0")
@pytest.mark.parametrize("name", ["interrupted", "almost_installed", "without_record"])
@pytest.mark.parametrize("version", [pytest.param("1.0", marks=pytest.mark.trial), "2.0"])
async def test_a_partial_install_does_not_count_and_is_repaired(reopen, release, name, version):
    environment = reopen(name)
    assert not await environment.step.is_done(TurnContext("install", "2.0", "1.0", 1))
    assert await environment.step.installed() == "1.0"
    if release not in WITHOUT_BACKUPS:
        assert await environment.versions() == {"1.0"}
    await environment.install(version, before="1.0")
    assert await environment.versions() == {version}
