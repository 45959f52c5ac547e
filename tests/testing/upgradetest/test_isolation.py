"""A release runs its own code, and changes nothing of the caller's."""

import os
import subprocess
import sys
import venv
import zipfile

import pytest

from peerupgrade.errors import ConfigError
from peerupgrade.testing.upgradetest import scratch
from peerupgrade.testing.upgradetest.differences import changed_migrations, changes_dependencies
from peerupgrade.testing.upgradetest.packages import Packages
from peerupgrade.testing.upgradetest.releases import Release, copy_release
from peerupgrade.testing.upgradetest.source import Source
from tests.support.waiting import wait_until
from tests.testing.upgradetest.test_verdicts import commit, write

SITE = f".venv/lib/python3.{sys.version_info.minor}/site-packages"
UNIT = "import prices; print(prices.UNIT)"


@pytest.fixture
def shop(tmp_path, monkeypatch):
    shop = tmp_path / "my shop"
    commit(shop, {".gitignore": ".venv\nnode_modules", "libs/prices.py": "UNIT = 'euros'"})
    write(shop, {"libs/prices.py": "UNIT = 'cents'"})
    venv.create(shop / ".venv", symlinks=True)
    monkeypatch.chdir(shop)
    return shop


def in_old_release(shop, command, *, installs=False):
    def files():
        return {path: path.lstat().st_mtime_ns for path in shop.rglob("*")}

    before, caller = files(), {"PATH": f"{shop}/.venv/bin:{os.defpath}"}
    release = copy_release("main", shop.with_name("old copy"))
    variables = Packages(release, caller, installs=installs).variables
    variables["PYTHONDONTWRITEBYTECODE"] = "1"
    printed = subprocess.check_output(command, shell=True, cwd=release.directory, env=variables)
    assert files() == before
    return printed.decode().split()


@pytest.mark.parametrize("installs", [False, True])
@pytest.mark.parametrize("has_finder", [False, True])
def test_an_editable_package_is_that_of_the_release(shop, installs, has_finder):
    finder = f"import sys; sys.path.append('{shop}/libs')"
    hook = "import __editable___finder" if has_finder else f"{shop}/libs"
    write(shop / SITE, {"prices.pth": hook, "__editable___finder.py": finder})
    script = f"#!{shop}/.venv/bin/python\n'Text.'\nfrom __future__ import annotations\n{UNIT}"
    write(shop, {".venv/bin/serve": script})
    command = f"serve && python -c '{UNIT}'"
    assert in_old_release(shop, command, installs=installs) == ["euros", "euros"]


def test_pip_installs_beside_the_environment_of_the_caller(shop):
    with zipfile.ZipFile(shop / "tea-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("tea.py", "print('installed')")
        wheel.writestr("tea-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: tea\nVersion: 1")
        wheel.writestr("tea-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true")
        wheel.writestr("tea-1.dist-info/RECORD", "")
    command = f"pip install -q --no-index '{wheel.filename}' && python -m tea"
    assert in_old_release(shop, command, installs=True) == ["installed"]


@pytest.mark.parametrize("target", ["../../libs", "{}/libs"])
def test_a_workspace_of_npm_is_that_of_the_release(shop, target):
    write(shop, {"node_modules/@shop/generated": ""})
    (shop / "node_modules/@shop/prices").symlink_to(target.format(shop))
    command = "cd node_modules/@shop && echo new > generated && cat prices/prices.py"
    assert in_old_release(shop, command)[-1] == "'euros'"


def test_a_package_that_was_built_from_changed_sources_cannot_be_shared(shop):
    write(shop / SITE, {"p-1.dist-info/direct_url.json": f'{{"url": "{shop.as_uri()}/libs"}}'})
    old, new = (
        Packages(copy_release(name, shop.with_name(f"copy{name}")), {"PATH": ""}, installs=False)
        for name in ("main", "")
    )
    assert list(old.unfit_for(new, syncs_python=False)) == ["libs/prices.py"]


def test_a_slow_removal_ends_in_the_background_and_follows_no_link(tmp_path, monkeypatch):
    slow_rm = f'#!/bin/sh\nuntil [ -e {tmp_path}/go ]; do sleep 0.05; done; exec /bin/rm "$@"'
    write(tmp_path, {"rm": slow_rm})
    (tmp_path / "rm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(scratch, "_WAIT_S", 0)
    told = []
    try:
        with scratch.scratch_directory(told.append) as directory:
            (directory / "link").symlink_to(tmp_path)
            directory.chmod(0o500)
        assert told == [f"deleting {directory} in the background"]
    finally:
        (tmp_path / "go").touch()
    wait_until(lambda: not directory.exists())
    assert (tmp_path / "rm").exists()


def test_the_error_for_an_unknown_branch_says_how_to_list_the_branches(shop):
    with pytest.raises(ConfigError, match="git branch --all"):
        copy_release("master", shop.with_name("copy"))


def test_a_release_knows_its_version_from_git(shop):
    subprocess.run(["git", "tag", "v1.2"], check=True)
    commit(shop, {})
    (version,) = in_old_release(shop, "git describe --tags --dirty --abbrev=0 && git tag other")
    assert version == "v1.2"


@pytest.mark.parametrize(
    ("name", "text", "matters"),
    [
        ("requirements.txt", "a==N", True),
        ("requirements.txt", "a==1  # N", False),
        ("requirements-dev.txt", "a==N", False),
        ("pyproject.toml", "[project]\ndependencies = ['a>=N']", True),
        ("pyproject.toml", "[project]\nversion = 'N'", False),
        ("uv.lock", "[[package]]\nname = 'a'\nversion = 'N'", True),
        ("uv.lock", "[[package]]\nname = 'a'\nversion = 'N'\nsource.editable = '.'", False),
        ("package-lock.json", '{"packages": {"node_modules/a": {"version": "N"}}}', True),
        ("package-lock.json", '{"packages": {"": {"version": "N"}}}', False),
        ("package.json", "malformed N", True),
    ],
)
def test_which_changes_of_a_manifest_matter(tmp_path, name, text, matters):
    write(tmp_path, {f"{number}/{name}": text.replace("N", number) for number in "12"})
    assert changes_dependencies(tmp_path / "1" / name, tmp_path / "2" / name) == matters


@pytest.mark.parametrize(
    ("column", "file", "text", "is_named"),
    [
        ("fax", "app.py", "SELECT FAX FROM item", True),
        ("fax", "../libs/models.py", "fax = Column()", True),
        ("fax_number", "Item.java", "String faxNumber;", True),
        ("owner_id", "models.py", "owner = ForeignKey(User)", True),
        ("price", "app.py", "price_cents = 5", False),
        ("age", "app.py", "message", False),
        ("fax", "app/migrations/0001.py", "fax", False),
        ("fax", "README.md", "We no longer use fax.", False),
        ("fax", "tests/test_app.py", "assert 'fax' not in item", False),
        ("fax", "app.py", "", False),
    ],
)
def test_whether_a_release_names_a_column(tmp_path, column, file, text, is_named):
    write(directory := tmp_path / "examples/shop", {"main.py": "", file: text})
    release = Release(tmp_path, directory.parent, directory)
    assert Source(release).names_column(column) == is_named


@pytest.mark.parametrize(
    ("table", "is_named"), [("shop_orderitem", True), ("categories", True), ("faxes", False)]
)
def test_whether_a_release_names_a_table(tmp_path, table, is_named):
    write(tmp_path, {"models.py": "class OrderItem: pass\nclass Category: pass"})
    assert Source(Release(tmp_path, tmp_path, tmp_path)).names_table(table) == is_named


def test_migrations_are_told_from_other_files(tmp_path):
    added = ["db/migrate/2_fax.rb", "db/versions/fax.py", "prisma/migrations/2/migration.sql"]
    others = [
        "db/env.py",
        "app/migrations/__init__.py",
        "docs/migration/a.py",
        "migrations/README.md",
    ]
    write(tmp_path / "old", {"before/migrations/1.py": ""})
    write(tmp_path / "new", dict.fromkeys([*added, *others, "moved/migrations/1.py"], ""))
    assert changed_migrations(tmp_path / "old", tmp_path / "new")[0] == added
