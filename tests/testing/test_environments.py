"""`rolling` with releases that are installed in environments of their own."""

import sysconfig
import venv

import pytest

from peerupgrade.testing import Installed, rolling
from tests.support.guide import programs

pytest_plugins = ["pytester"]

SITE = sysconfig.get_paths()["purelib"]
OLD = """
class Program:
    def __init__(self, node, shared):
        self.node, self.shared = node, shared
        self.notes = node.collection("notes")
        self.notes.format("1.0")

    async def write(self, text):
        self.shared["last"] = text
        await self.notes.put("note", text)

    async def read(self):
        note = await self.notes.get("note")
        assert isinstance(self.shared.get("last", ""), str), "1.0 expects text"
        return note and note.value
"""
NEW = """
import old_base


class Program(old_base.Program):
    def __init__(self, node, shared):
        super().__init__(node, shared)
        self.notes.format("2.0", upgrade=str.upper, downgrade=str.lower, lossy=True)

    async def write(self, text):
        await super().write(text)
        if {condition}:
            self.shared["last"] = [text]

    async def read(self):
        return (await self.notes.get("note")).value if "last" in self.shared else None
"""


NOTES = """
class Notes:
    def __init__(self, node, shared):
        self.shared = shared

    async def write(self, day, text):
        assert self.shared.setdefault("written as", "text") == {format!r}
"""


def make_environment(directory):
    """Make a virtual environment that has what this one has; return where its packages are."""
    venv.create(directory, with_pip=False, symlinks=True)
    (site,) = directory.glob("lib/python*/site-packages")
    (site / "base.pth").write_text(f"import site; site.addsitedir({SITE!r})\n")
    return site


def install(directory, module, condition="True"):
    """Make a virtual environment that has a release."""
    site = make_environment(directory)
    (site / "old_base.py").write_text(OLD)
    (site / "program.py").write_text(
        "from old_base import Program" if module == "old" else NEW.format(condition=condition)
    )
    return Installed("program:Program", python=str(directory / "bin" / "python"))


def upgrade(old, new, seeds):
    @rolling(old=old, new=new, nodes=3, seeds=seeds, moves=15)
    async def operate(program, shared, rng):
        if rng.random() < 0.5:
            await program.write("milk")
        else:
            assert str(await program.read()).lower() in ("none", "milk")

    operate()


def test_two_virtual_environments(tmp_path):
    old = install(tmp_path / "1.0", "old")
    naive = install(tmp_path / "naive", "new")
    with pytest.raises(AssertionError, match="expects text") as found:
        upgrade(old, naive, 100)
    story, *_ = [note for note in found.value.__notes__ if "gets the new release" in note]
    assert len(story.splitlines()) <= 6
    right = install(tmp_path / "2.0", "new", 'self.node.is_active("2.0")')
    upgrade(old, right, 3)


def test_a_release_that_cannot_be_imported_is_named(tmp_path):
    missing = Installed("nothing:here", path=str(tmp_path))
    with pytest.raises(Exception, match="the process of nothing:here has ended"):
        upgrade(missing, missing, 1)


@pytest.mark.parametrize(("formats", "passes"), [(("text", "text"), 1), (("text", "table"), 0)])
def test_the_example_of_the_guide(pytester, monkeypatch, formats, passes):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # the others take seconds to load
    monkeypatch.setenv("PYTEST_PLUGINS", "peerupgrade.testing.plugin")
    for version, written in zip(("1.0", "2.0"), formats, strict=True):
        package = make_environment(pytester.path / f"notes-{version}") / "notes"
        package.mkdir()
        (package / "__init__.py").touch()
        (package / "app.py").write_text(NOTES.format(format=written) + "\n\nrelease = Notes\n")
    text = programs()["test_installed_notes"].replace("/tmp/notes-", f"{pytester.path}/notes-")
    pytester.makepyfile(test_installed_notes=text.replace("seeds=20", "seeds=2"))
    pytester.runpytest_subprocess().assert_outcomes(passed=passes, failed=1 - passes)
