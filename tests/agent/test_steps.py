"""Built-in steps of a node upgrade: how they are loaded, and what `pip` and `systemd` do."""

import asyncio
import contextlib
import errno
import itertools
import os
import shutil
import signal
import subprocess
import sys
import venv
import zipfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.steps import load_steps, may_fetch_releases, version_reader, with_commands
from peerupgrade.agent.steps.environment_copy import EnvironmentCopy
from peerupgrade.agent.steps.pip import Pip
from peerupgrade.agent.steps.systemd import Systemd
from peerupgrade.agent.upgrading.step_commands import step_commands
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.turn_callbacks import TurnContext


def context(step, version="2.0", before="1.0"):
    return TurnContext(step, version, before, 1)


# --- how they are found ---------------------------------------------------------------------------


@pytest.fixture
def theirs(tmp_path, monkeypatch):
    """A package of somebody else's that is installed."""
    info = tmp_path / "theirs-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: theirs\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text(
        "[peerupgrade.steps]\ntheirs = theirs_steps:Steps\nbroken = no_such_module:Steps\n"
    )
    (tmp_path / "theirs_steps.py").write_text(
        "import asyncio\n"
        "class Steps:\n"
        "    def __init__(self, options): self.options = options\n"
        "    def installed(self): return self.options['version']\n"
        "    async def restart(self, context): return f'{context.step} to {context.version}'\n"
        "    async def verify(self, context): await asyncio.sleep(60)\n"
        "    def is_done(self, context): return context.step == 'restart'\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    yield
    sys.modules.pop("theirs_steps", None)


def test_an_unknown_step_lists_the_known_ones(theirs):
    with pytest.raises(ConfigError, match=r"no built-in steps 'pop'; available: .*pip.*systemd"):
        load_steps(["pop"])


@pytest.mark.parametrize("word", ["", "pip.venv", "pip=x", ".venv=x", "pip.=x"])
def test_a_word_of_another_form_is_refused(word):
    with pytest.raises(ConfigError, match=r"give NAME or NAME\.OPTION=VALUE"):
        load_steps([word])


def test_a_plugin_that_cannot_be_loaded_names_its_source(theirs):
    with pytest.raises(ConfigError, match="'broken' cannot be loaded from no_such_module:Steps"):
        load_steps(["broken"])


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["pip.package=x"], r"'pip' need 'venv': give pip\.venv=VALUE"),
        (["pip.venv=x", "pip.pack=x"], "no option 'pack'; available: package, venv"),
        (["systemd.unit=x", "systemd.user=maybe"], "give yes or no"),
        (["systemd.unit=x", "systemd.drain_signal=USR1"], "is given alone"),
    ],
)
def test_options_that_cannot_be_used_are_refused(words, message):
    with pytest.raises(ConfigError, match=message):
        load_steps(words)


@pytest.mark.asyncio
async def test_those_of_others_are_found_by_their_name_and_get_their_options(theirs):
    loaded = load_steps(["theirs.version=1.5", "theirs.path=/a=b"])
    assert loaded["theirs"].options == {"version": "1.5", "path": "/a=b"}
    assert version_reader(loaded)() == "1.5"
    steps = with_commands(loaded, {}, 60.0)
    assert list(steps) == ["restart", "verify"]
    run, look = steps["restart"]
    assert await run(context("restart")) == "restart to 2.0"
    assert look(context("restart")) is True


@pytest.mark.asyncio
async def test_a_loaded_step_has_the_time_limit_of_a_command(theirs):
    run, _ = with_commands(load_steps(["theirs"]), {}, 0.05)["verify"]
    with pytest.raises(
        ConfigError, match=r"verify of steps 'theirs' did not finish within 0\.05 s"
    ):
        await run(context("verify"))


@pytest.mark.asyncio
async def test_a_command_comes_before_a_loaded_step(theirs):
    commands = step_commands(AgentSettings(restart_command="echo by command"))
    run, _ = with_commands(load_steps(["theirs"]), commands, 60.0)["restart"]
    assert await run(context("restart")) == "by command"


@pytest.mark.asyncio
async def test_all_loaded_steps_prepare(theirs):
    class Ready:
        def __init__(self, what):
            self.what = what

        def prepare(self, context):
            return f"{self.what} {context.version}"

    run, _ = with_commands({"a": Ready("code"), "b": Ready("data")}, {}, 60.0)["prepare"]
    assert await run(context("prepare")) == "code 2.0; data 2.0"
    by_command = {"prepare": (lambda _context: "by command", None)}
    run, _ = with_commands({"a": Ready("code")}, by_command, 60.0)["prepare"]
    assert run(context("prepare")) == "by command"


@pytest.mark.parametrize(
    ("words", "command", "expected"),
    [
        ([], "", False),
        (["systemd.unit=x"], "", False),
        (["systemd.unit=x"], "fetch", True),
        (["systemd.unit=x", "pip.package=x", f"pip.venv={sys.prefix}"], "", True),
    ],
)
def test_a_prepare_step_that_only_checks_is_told_from_one_that_fetches(words, command, expected):
    assert may_fetch_releases(load_steps(words), command) is expected


def test_two_that_give_the_same_step_are_refused(theirs):
    with pytest.raises(ConfigError, match="theirs and systemd both have 'restart'"):
        with_commands(load_steps(["theirs", "systemd.unit=x"]), {}, 60.0)


def test_a_table_is_equal_to_a_short_form(tmp_path, monkeypatch):
    (tmp_path / "node.toml").write_text('[steps.pip]\npackage = "x"\nvenv = "/v"\n[steps.other]\n')
    given = read_configuration({}, str(tmp_path / "node.toml")).agent
    assert given.steps == ("pip", "pip.package=x", "pip.venv=/v", "other")
    monkeypatch.setenv("PEERUPGRADE_STEPS", "pip.package=x pip.venv=/v other")
    assert read_configuration({}, None).agent.steps == ("pip.package=x", "pip.venv=/v", "other")


def test_a_table_of_something_else_is_refused(tmp_path):
    (tmp_path / "node.toml").write_text('[steps]\npip = "x"\n')
    with pytest.raises(ConfigError, match=r"pip = 'x': give \[steps\.pip\]"):
        read_configuration({}, str(tmp_path / "node.toml"))


# --- pip ------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    """A virtual environment, with pip."""
    path = tmp_path_factory.mktemp("pip") / "venv"
    venv.create(path, with_pip=True, symlinks=True)
    return path


# Release 2.0 has so many files that pip can be interrupted. Python compiles none of them.
_FILES = {"1.0": 20, "1.5": 20, "2.0": 1500}


def put_wheel(directory, version):
    """A release; pip comes to its metadata first, and to what says that it is complete last."""
    info = f"toy-{version}.dist-info"
    files = [f"toy_data/{version}-{n}" for n in range(_FILES[version])]
    with zipfile.ZipFile(directory / f"toy-{version}-py3-none-any.whl", "w") as wheel:
        metadata = f"Metadata-Version: 2.1\nName: toy\nVersion: {version}\n"
        wheel.writestr(f"{info}/METADATA", metadata)
        form = "Wheel-Version: 1.0\nGenerator: x\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        wheel.writestr(f"{info}/WHEEL", form)
        for name in files:
            wheel.writestr(name, version)
        wheel.writestr("toy.py", f"release = '{version}'\n")
        named = ["toy.py", f"{info}/METADATA", f"{info}/WHEEL", *files]
        wheel.writestr(
            f"{info}/RECORD", "".join(f"{one},,\n" for one in named) + f"{info}/RECORD,,"
        )


@pytest.fixture
def toy(environment, tmp_path, monkeypatch):
    """The steps for a package with two releases, of which the older is installed."""
    for version in ("1.0", "2.0"):
        put_wheel(tmp_path, version)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    pip = Pip({"package": "toy", "venv": str(environment)})
    asyncio.run(pip.install(context("install", "1.0", "0")))
    for backup in environment.glob(".peerupgrade-[be]*"):  # of earlier tests
        shutil.rmtree(backup)
    yield pip
    (environment / ".peerupgrade-installs").unlink(missing_ok=True)


def installed(pip):
    return asyncio.run(pip.installed())


def looked(pip, version="2.0"):
    return asyncio.run(pip.is_done(context("install", version)))


def code(environment):
    (found,) = environment.glob("lib/python3*/site-packages/toy.py")
    return found


def test_pip_installs_the_version_of_the_turn_and_back(toy, environment):
    assert installed(toy) == "1.0"
    assert asyncio.run(toy.install(context("install"))).startswith("toy==2.0 in ")
    assert (installed(toy), code(environment).read_text()) == ("2.0", "release = '2.0'\n")
    assert looked(toy)
    asyncio.run(toy.install(context("install", "1.0", "2.0")))
    assert (installed(toy), looked(toy)) == ("1.0", False)


def test_a_release_that_is_not_there_leaves_everything_as_it_was(toy):
    with pytest.raises(ConfigError, match=r"pip install toy==3\.0 failed with status 1 .*No match"):
        asyncio.run(toy.install(context("install", "3.0")))
    assert (installed(toy), looked(toy, "1.0")) == ("1.0", True)


def test_a_prepared_version_is_installed_without_an_index(toy, environment, tmp_path, monkeypatch):
    assert asyncio.run(toy.prepare(context("prepare"))).startswith("toy==2.0 is ready")
    assert installed(toy) == "1.0"
    monkeypatch.delenv("PIP_FIND_LINKS")  # the index is away
    with pytest.raises(ConfigError, match="pip cannot get"):
        asyncio.run(toy.prepare(context("prepare")))
    asyncio.run(toy.install(context("install")))
    assert installed(toy) == "2.0"
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))
    asyncio.run(toy.prepare(context("prepare", "1.0", "2.0")))
    asyncio.run(toy.install(context("install", "1.0", "2.0")))
    wheels = environment / ".peerupgrade-wheels"
    assert sorted(path.name for path in wheels.iterdir()) == ["1.0", "2.0"]
    put_wheel(tmp_path, "1.5")
    asyncio.run(toy.prepare(context("prepare", "1.5")))
    assert sorted(path.name for path in wheels.iterdir()) == ["1.0", "1.5"]


def test_a_version_that_cannot_be_had_fails_its_preparation(toy):
    with pytest.raises(ConfigError, match=r"pip cannot get toy==3\.0.*No matching") as failed:
        asyncio.run(toy.prepare(context("prepare", "3.0")))
    assert "toy" in str(failed.value)
    assert installed(toy) == "1.0"


@pytest.fixture
def old_pip(tmp_path):
    """An environment without the package wheel, whose pip cannot build packages before it installs.

    `says`: end of the output of a failed build.
    """

    def make(says):
        python = tmp_path / "venv" / "bin" / "python"
        python.parent.mkdir(parents=True)
        python.write_text(
            "#!/bin/sh\ncase $* in\n"
            '*" download --dest "*) while [ "$1" != --dest ]; do shift; done; mkdir -p "$2";\n'
            '    touch "$2/toy-2.0.tar.gz";;\n'
            f"*) printf '%s\\n' '{says}' '      [end of output]' 'ERROR: Failed to build' >&2\n"
            "    exit 1;;\nesac\n"
        )
        python.chmod(0o755)
        return Pip({"package": "toy", "venv": str(tmp_path / "venv")})

    return make


def test_a_package_that_pip_builds_only_when_it_installs_is_prepared(old_pip, tmp_path):
    pip = old_pip('error: invalid command "bdist_wheel"'.replace('"', "'\\''"))
    assert asyncio.run(pip.prepare(context("prepare"))).startswith("toy==2.0 is ready")
    assert (tmp_path / "venv" / ".peerupgrade-wheels" / "2.0" / "toy-2.0.tar.gz").exists()


def test_a_build_that_fails_names_its_cause(old_pip):
    with pytest.raises(ConfigError, match=r"cannot get toy==2\.0; error: command gcc failed$"):
        asyncio.run(old_pip("error: command gcc failed").prepare(context("prepare")))


def test_a_package_may_have_extras(toy, environment):
    assert installed(Pip({"package": "toy[more]", "venv": str(environment)})) == "1.0"


def test_a_version_without_room_on_the_disk_fails_its_preparation(toy, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: SimpleNamespace(free=1000))
    with pytest.raises(ConfigError, match="0 MB free, and the new version needs"):
        asyncio.run(toy.prepare(context("prepare")))


def complete(environment, version):
    """One release is there, and its own pip agrees; of the files of another one nobody knows."""
    (packages,) = environment.glob("lib/python3*/site-packages")
    assert [one.name for one in packages.glob("toy-*.dist-info")] == [f"toy-{version}.dist-info"]
    assert (packages / "toy.py").read_text() == f"release = '{version}'\n"
    assert len(list((packages / "toy_data").glob(f"{version}-*"))) == _FILES[version]
    python = environment / "bin" / "python"
    subprocess.run([python, "-m", "pip", "check"], check=True, capture_output=True)
    return not (environment / ".peerupgrade-installs").exists()


def placed(data, version):
    """Files of a release that pip has put in place; it may remove their directory meanwhile."""
    with contextlib.suppress(FileNotFoundError):
        return list(data.glob(f"{version}-*"))


async def killed(pip, environment, version, before):
    """SIGKILL to pip while it puts the files of a release in place; gives what the step said."""
    (data,) = environment.glob("lib/python3*/site-packages/toy_data")
    for stale in data.glob(f"{version}-*"):
        stale.unlink()
    others = children()
    working = asyncio.create_task(pip.install(context("install", version, before)))
    while not placed(data, version):
        await asyncio.sleep(0)
        assert not working.done()
    (child,) = set(children()) - set(others)
    os.kill(child, signal.SIGKILL)
    with pytest.raises(ConfigError) as failed:
        await working
    return str(failed.value)


def children():
    """The processes that this one has started and that run."""
    stats = [path.read_text().rpartition(")") for path in Path("/proc").glob("[0-9]*/stat")]
    found = [(int(left.split()[0]), right.split()) for left, _, right in stats]
    return [
        one for one, (state, parent, *_) in found if int(parent) == os.getpid() and state != "Z"
    ]


_LINUX = pytest.mark.skipif(sys.platform != "linux", reason="looks into /proc")


@_LINUX
def test_a_half_finished_install_is_rolled_back(toy, environment):
    said = asyncio.run(killed(toy, environment, "2.0", "1.0"))
    assert "failed with status -9" in said
    assert complete(environment, "1.0")
    assert (installed(toy), looked(toy)) == ("1.0", False)
    asyncio.run(toy.install(context("install")))
    assert (installed(toy), looked(toy)) == ("2.0", True)
    assert complete(environment, "2.0")


def put_package(directory, name, version, needs=""):
    info = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(directory / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
        needed = f"Requires-Dist: {needs}\n" if needs else ""
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{needed}"
        wheel.writestr(f"{info}/METADATA", metadata)
        form = "Wheel-Version: 1.0\nGenerator: x\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        wheel.writestr(f"{info}/WHEEL", form)
        wheel.writestr(f"{name}.py", f"release = '{version}'\n")
        files = (f"{name}.py", f"{info}/METADATA", f"{info}/WHEEL", f"{info}/RECORD")
        wheel.writestr(f"{info}/RECORD", "".join(f"{one},,\n" for one in files))


@pytest.mark.parametrize("fails", [False, True])
def test_dependencies_come_back_with_the_earlier_version(toy, environment, tmp_path, fails):
    """Release 1.0 names no version of what it needs, and does not work with the newer one."""
    put_package(tmp_path, "shop", "1.0", "engine")
    put_package(tmp_path, "engine", "1.0")
    shop = Pip({"package": "shop", "venv": str(environment)})
    asyncio.run(shop.install(context("install", "1.0", "0")))
    put_package(tmp_path, "shop", "2.0", "engine>=2")
    put_package(tmp_path, "engine", "2.0")
    if fails:
        broken = tmp_path / "shop-2.0-py3-none-any.whl"  # pip installs what it needs first
        broken.write_bytes(broken.read_bytes().replace(b"shop.py,,", b"shop.py!!"))
        with zipfile.ZipFile(broken, "a") as wheel:
            wheel.writestr("shop.py/cannot_be", "a file and a directory")
        with pytest.raises(ConfigError, match="the previous version is restored"):
            asyncio.run(shop.install(context("install")))
    else:
        asyncio.run(shop.install(context("install")))
        assert "engine 2.0" in listed(environment)
        asyncio.run(shop.install(context("install", "1.0", "2.0")))
    assert {"shop 1.0", "engine 1.0"} <= listed(environment)
    assert installed(shop) == "1.0"


@pytest.mark.parametrize("attempts", list(itertools.product((1, 2), repeat=2)), ids=str)
def test_each_install_brings_its_version_however_often_it_is_repeated(toy, environment, attempts):
    """An upgrade, its rollback, and the return from that. A repetition has the same context."""
    turns = (("2.0", "1.0"), ("1.0", "2.0"), ("2.0", "1.0"))
    for (version, before), count in zip(turns, (*attempts, 1), strict=True):
        for _ in range(count):
            asyncio.run(toy.install(context("install", version, before)))
            assert installed(toy) == version
            assert complete(environment, version)


def test_a_repeated_install_keeps_the_backup_for_a_rollback_without_an_index(toy, monkeypatch):
    for _ in range(2):
        asyncio.run(toy.install(context("install")))
    monkeypatch.delenv("PIP_FIND_LINKS")
    asyncio.run(toy.install(context("install", "1.0", "2.0")))
    assert installed(toy) == "1.0"


def test_the_backup_is_named_after_the_version_that_it_has(toy, environment, monkeypatch):
    asyncio.run(toy.install(context("install", "2.0", before="0.9")))
    monkeypatch.delenv("PIP_FIND_LINKS")
    asyncio.run(toy.install(context("install", "1.0", "2.0")))
    assert installed(toy) == "1.0"


def test_a_backup_with_another_version_than_its_label_is_not_trusted(toy, environment):
    """Earlier releases left such a backup after a repeated install."""
    asyncio.run(toy.install(context("install")))
    copy = EnvironmentCopy(environment)
    copy.take("toy==1.0")
    copy.installed(toy._packages())
    asyncio.run(toy.install(context("install", "1.0", "2.0")))
    assert installed(toy) == "1.0"


def test_the_previous_release_is_prepared_without_an_index(toy, monkeypatch):
    asyncio.run(toy.install(context("install")))
    monkeypatch.delenv("PIP_FIND_LINKS")
    assert "backup" in asyncio.run(toy.prepare(context("prepare", "1.0", "2.0")))
    asyncio.run(toy.install(context("install", "1.0", "2.0")))
    assert installed(toy) == "1.0"


def test_dependencies_come_back_after_a_failed_fix_and_a_pip_install(toy, environment, tmp_path):
    put_package(tmp_path, "till", "1.0", "money")
    put_package(tmp_path, "money", "1.0")
    till = Pip({"package": "till", "venv": str(environment)})
    asyncio.run(till.install(context("install", "1.0", "0")))
    good = listed(environment)
    put_package(tmp_path, "money", "2.0")
    for before, version in (("1.0", "2.0"), ("2.0", "2.1")):
        put_package(tmp_path, "till", version, "money>=2")
        asyncio.run(till.install(context("install", version, before)))
    put_package(tmp_path, "tool", "3.0")
    subprocess.run([environment / "bin/python", "-m", "pip", "install", "tool"], check=True)
    asyncio.run(till.install(context("install", "1.0", "2.1")))
    assert listed(environment) == good


def test_the_last_five_releases_have_a_backup_until_an_earlier_one_is_restored(tmp_path):
    copy, code = EnvironmentCopy(tmp_path), tmp_path / "code"

    def kept():
        return [number for number in range(20) if copy.has(f"app=={number}")]

    for number in (*range(12), 11, 11):
        code.unlink(missing_ok=True)
        code.write_text(str(number))
        copy.take(f"app=={number}")
    assert kept() == [7, 8, 9, 10, 11]
    assert len(list(tmp_path.glob(".peerupgrade-*"))) == 5
    for _ in range(2):
        copy.restore("app==9")
        assert (code.read_text(), kept()) == ("9", [7, 8, 9])


def listed(environment):
    """The packages of an environment, as its own Python finds them."""
    code = (
        "from importlib.metadata import distributions as d;"
        "print(*(f'{one.name} {one.version}' for one in d()), sep='\\n')"
    )
    python = environment / "bin" / "python"
    found = subprocess.run([python, "-c", code], check=True, capture_output=True, text=True)
    return set(found.stdout.splitlines())


def test_a_killed_pip_leaves_what_was_there(tmp_path, monkeypatch):
    info = tmp_path / "venv" / "lib" / "python3.11" / "site-packages" / "toy-1.0.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: toy\nVersion: 1.0\n")
    (info / "RECORD").touch()
    dies = tmp_path / "venv" / "bin" / "python"
    dies.parent.mkdir()
    dies.write_text(f"#!/bin/sh\nrm -r '{info}'\nkill -9 $$\n")
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(os.fstat(fd).st_size))
    dies.chmod(0o700)
    pip = Pip({"package": "toy", "venv": str(tmp_path / "venv")})
    with pytest.raises(ConfigError, match="failed with status -9"):
        asyncio.run(pip.install(context("install")))
    assert (installed(pip), looked(pip, "1.0")) == ("1.0", True)
    assert len("1.0") in synced, "the marker of the installation would not survive a crash"


async def cut_short(pip, environment):
    """The agent ends, or a time limit, while pip puts the files of a release in place."""
    (data,) = environment.glob("lib/python3*/site-packages/toy_data")
    for stale in data.glob("2.0-*"):
        stale.unlink()
    working = asyncio.create_task(pip.install(context("install")))
    while not placed(data, "2.0"):
        await asyncio.sleep(0)
        assert not working.done()
    working.cancel()
    await asyncio.gather(working, return_exceptions=True)


@pytest.mark.parametrize("asked", [installed, looked])
def test_the_next_agent_restores_after_an_interrupted_install(toy, environment, asked):
    asyncio.run(cut_short(toy, environment))
    assert (environment / ".peerupgrade-installs").read_text() == "1.0"
    after = Pip({"package": "toy", "venv": str(environment)})
    assert asked(after) in ("1.0", False)
    assert complete(environment, "1.0")
    assert installed(after) == "1.0"


def test_during_an_install_the_old_version_counts(toy, environment):
    async def asks_meanwhile():
        working = asyncio.create_task(toy.install(context("install")))
        while not (environment / ".peerupgrade-installs").exists():
            await asyncio.sleep(0)
        asked = await toy.installed()
        assert not working.done()
        await working
        return asked

    assert asyncio.run(asks_meanwhile()) == "1.0"
    assert installed(toy) == "2.0"


def test_a_missing_program_has_no_version(environment):
    with pytest.raises(ConfigError, match=r"'nothing' is not installed in .*; install it: python3"):
        installed(Pip({"package": "nothing", "venv": str(environment)}))


# --- systemd --------------------------------------------------------------------------------------


@pytest.fixture
def systemctl(tmp_path, monkeypatch):
    """A program of this name that says what it was asked; `state` has the state of the unit."""
    program = tmp_path / "systemctl"
    program.write_text(
        f'#!/bin/sh\necho "$*" >> {tmp_path}/asked\ncase "$*" in\n'
        f"*is-active*) now=$(cat {tmp_path}/state); echo $now;\n"
        f"  test -e {tmp_path}/fails && echo failed > {tmp_path}/state; test $now = active;;\n"
        f"show*) cat {tmp_path}/loaded;;\n"
        f"daemon-reload) test ! -e {tmp_path}/forbids;;\n"
        f"reset-failed*) test ! -e {tmp_path}/forbids && rm -f {tmp_path}/limit;;\n"
        f"*start*) test ! -e {tmp_path}/limit && echo active > {tmp_path}/state;;\nesac\n"
    )
    program.chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (tmp_path / "state").write_text("inactive\n")
    return lambda: (tmp_path / "asked").read_text().splitlines()


@pytest.mark.asyncio
async def test_a_unit_is_stopped_started_and_looked_at(systemctl):
    unit = Systemd({"unit": "myapp.service"})
    with pytest.raises(ConfigError, match=r"is-active myapp\.service failed .*: inactive"):
        await unit.verify(context("verify"))
    await unit.restart(context("restart"))
    assert systemctl()[1:] == [
        "daemon-reload",
        "stop myapp.service",
        "reset-failed myapp.service",
        "start myapp.service",
    ]
    assert await unit.verify(context("verify")) == "myapp.service is active"
    assert unit.is_done(context("restart")) is False
    assert list(with_commands({"systemd": unit}, {}, 60.0)) == ["prepare", "restart", "verify"]


@pytest.mark.asyncio
async def test_a_unit_that_has_reached_its_start_limit_is_started(systemctl, tmp_path):
    (tmp_path / "limit").touch()
    await Systemd({"unit": "myapp.service"}).restart(context("restart"))
    assert (tmp_path / "state").read_text() == "active\n"


@pytest.mark.asyncio
@pytest.mark.parametrize("changed", ["yes", "no"])
async def test_a_user_who_may_only_start_the_unit(systemctl, tmp_path, changed):
    """The old program goes on if the unit would start it again."""
    (tmp_path / "forbids").touch()
    (tmp_path / "loaded").write_text(f"{changed}\n")
    unit = Systemd({"unit": "myapp.service"})
    if changed == "no":
        assert await unit.restart(context("restart")) == "myapp.service was started"
    else:
        with pytest.raises(
            ConfigError, match=r"have changed.*; run systemctl daemon-reload in the"
        ):
            await unit.restart(context("restart"))
    assert ("stop myapp.service" in systemctl()) == (changed == "no")


@pytest.mark.asyncio
async def test_a_unit_must_be_there_before_anything_is_drained(systemctl, tmp_path):
    run, _ = with_commands({"systemd": Systemd({"unit": "myapp.service"})}, {}, 60.0)["prepare"]
    (tmp_path / "loaded").write_text("not-found\n")
    with pytest.raises(ConfigError, match=r"myapp\.service is not-found"):
        await run(context("prepare"))
    (tmp_path / "loaded").write_text("loaded\n")
    assert await run(context("prepare")) == "myapp.service is loaded"


@pytest.mark.asyncio
async def test_a_unit_that_does_not_stay_active_is_unhealthy(systemctl, tmp_path):
    unit = Systemd({"unit": "myapp.service"})
    await unit.restart(context("restart"))
    (tmp_path / "fails").touch()  # once it was looked at
    with pytest.raises(ConfigError, match="failed with status 1: failed"):
        await unit.verify(context("verify"))


@pytest.mark.skipif(shutil.which("systemctl") is None, reason="there is no systemctl")
def test_the_systemctl_of_this_machine_knows_the_option():
    """It names what it does not know before it looks for a manager, which may not be there."""
    asked = ["systemctl", "--user", "kill", "--kill-who=main", "--signal=USR1", "no-such.service"]
    ran = subprocess.run(asked, capture_output=True, text=True, check=False)
    assert "unrecognized option" not in ran.stderr
    asked[3] = "--kill-nobody=main"
    ran = subprocess.run(asked, capture_output=True, text=True, check=False)
    assert "unrecognized option" in ran.stderr


@pytest.mark.asyncio
async def test_a_unit_of_a_user_may_be_drained_by_a_signal(systemctl):
    options = {"unit": "x", "user": "yes", "drain_signal": "USR1", "undrain_signal": "USR2"}
    unit = Systemd(options)
    for step in ("drain", "undrain"):
        run, look = with_commands({"systemd": unit}, {}, 60.0)[step]
        await run(context(step))
        assert look(context(step)) is None
    assert systemctl() == [
        "--user kill --kill-who=main --signal=USR1 x",
        "--user kill --kill-who=main --signal=USR2 x",
    ]


def test_an_environment_from_the_image_of_a_container_is_restored(tmp_path, monkeypatch):
    """overlayfs cannot rename the directories of its lower layer."""
    (tmp_path / "lib").mkdir()
    (tmp_path / "lib/old.py").touch()
    copy, rename = EnvironmentCopy(tmp_path), os.rename
    copy.take("app==1.0")
    (tmp_path / "lib/old.py").rename(tmp_path / "lib/new.py")

    def as_on_overlayfs(source, target):
        if source == tmp_path / "lib":
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        rename(source, target)

    monkeypatch.setattr(type(tmp_path), "rename", as_on_overlayfs)
    copy.restore("app==1.0")
    assert [path.name for path in (tmp_path / "lib").iterdir()] == ["old.py"]
