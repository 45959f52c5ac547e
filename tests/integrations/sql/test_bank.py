"""`tests/examples/bank` goes through its three changes with real processes, under load."""

import asyncio
import random
import shutil
import sys
from importlib.util import find_spec
from pathlib import Path
from uuid import uuid4

import pytest

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.support.deploys import Platform, python, under_load
from tests.support.waiting import until, until_in_thread

pytestmark = [
    pytest.mark.trial,
    pytest.mark.parametrize("dialect", ["postgresql"]),
]

ROWS, BAKE_S = 20_000, 30
MIGRATE, SERVE = "-m alembic upgrade head", "-m uvicorn app:app --port {port} --log-level error"
# How each pull request is taken back, the newest first. The oldest has also added peerupgrade.
UNDO = {
    "no_fax": {
        ', "no-fax"': "",
        "    id: Mapped": '    fax: Mapped[str] = mapped_column(default="none")\n    id: Mapped',
    },
    "cents": {', "cents"': "", "cents": "euros", " / 100": "", " * 100": ""},
    "owner": {"owner": "name", "from upgrades": "#", "from peerupgrade": "#", "app.add_mi": "#"},
}
# What the guide asks for if Alembic is too old to load plugins.
SETUP = "from peerupgrade.integrations.alembic_commands import setup\nsetup()\n"
CHECK = """
import sys, uuid, httpx2
url = f"{sys.argv[1]}/accounts"
account = httpx2.post(f"{url}?holder={uuid.uuid4()}").json()
for balance in (7, 14):
    assert httpx2.post(f"{url}/{account['id']}?amount=7").json() == account | {"balance": balance}
"""


@pytest.fixture
def releases(tmp_path, project, monkeypatch):
    """The directories of the four releases, oldest first."""
    monkeypatch.setenv("DATABASE_URL", project.url)
    made = [shutil.copytree(Path(__file__).parents[2] / "examples/bank", tmp_path / "newest")]
    if find_spec("alembic.runtime.plugins") is None:
        env = made[0] / "migrations/env.py"
        env.write_text(SETUP + env.read_text())
    for revision, edits in UNDO.items():
        made.insert(0, shutil.copytree(made[0], tmp_path / f"before-{revision}"))
        (made[0] / f"migrations/versions/{revision}.py").unlink()
        for file in (made[0] / "app.py", made[0] / "upgrades.py"):
            for new, old in edits.items():
                file.write_text(file.read_text().replace(new, old))
    return made


class Bank(Platform):
    async def client(self, prefix):
        """Use old accounts, which must be filled, and new ones from either release."""
        numbers = range(1 if prefix == "ann" else 2, ROWS, 2)
        old, new = [{"id": n, "holder": f"h{n}", "balance": 7} for n in numbers], []
        await until(lambda: self.servers)
        while not self.load.failed:
            holder = str(uuid4())
            new.append(await self.expect(f"accounts?holder={holder}", holder=holder, balance=0))
            yield
            for account in (random.choice(old), random.choice(new), new[-1], new[-1]):
                account["balance"] += (amount := random.randint(1, 9))
                await self.expect(f"accounts/{account['id']}?amount={amount}", **account)
                yield


@pytest.mark.asyncio
async def test_three_changes_without_a_bad_request(project, releases, tmp_path, monkeypatch):
    async def deploy_until_dropped(release, column):
        await platform.deploy(release)
        assert column in project.columns()
        await asyncio.to_thread(python, release, "-m", "alembic", "check")
        await until_in_thread(lambda: column not in project.columns())
        await platform.serves_more()

    python(releases[0], *MIGRATE.split())
    rows = f"SELECT 'h' || n, 7, '' FROM generate_series(1, {ROWS}) n"
    project.sql(f"INSERT INTO account (name, euros, fax) {rows}")
    async with (
        EmbeddedServer(tmp_path / "store") as store,
        under_load(MIGRATE, SERVE, Bank) as platform,
    ):
        monkeypatch.setenv("PEERUPGRADE_STORE", store.url)
        monkeypatch.setenv("PEERUPGRADE_BAKE_S", str(BAKE_S))
        await platform.deploy(releases[0])
        await deploy_until_dropped(releases[1], "name")
        await platform.deploy(releases[2])
        await platform.deploy(releases[1])
        await asyncio.sleep(BAKE_S)  # the bake time that was cut short drops nothing
        await deploy_until_dropped(releases[2], "euros")
        await deploy_until_dropped(releases[3], "fax")


@pytest.mark.parametrize("is_new", [True, False], ids=["new developer", "after a holiday"])
def test_a_laptop_needs_no_store(project, releases, is_new):
    for release in [releases[3]] if is_new else [releases[0], releases[3]]:
        python(release, *MIGRATE.split())
        python(release, "-m", "pytest", "-p", "no:schemathesis", PEERUPGRADE_STANDALONE="true")
    assert project.columns() == {"owner", "cents"}


@pytest.mark.parametrize(("old", "column"), [(0, "name"), (1, "euros")], ids=["adoption", "raise"])
def test_upgrade_test_runs_the_contraction(project, releases, old, column):
    (releases[3] / "check.py").write_text(CHECK)
    python(
        releases[3],
        *("-m", "peerupgrade", "test-upgrade", "--from", releases[old], "--to", releases[old + 1]),
        *("--prepare", "alembic upgrade head", "--run", "uvicorn app:app --port {port}"),
        *("--check", f"{sys.executable} check.py {{url}}"),
    )
    assert column not in project.columns()
