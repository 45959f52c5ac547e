"""How `peerupgrade node` reads the installed version."""

import asyncio
import sys
import time

import pytest

import peerupgrade
from peerupgrade.agent.probes import installed_version
from peerupgrade.agent.steps.packages import package_version, packages_of
from peerupgrade.cli import main
from peerupgrade.errors import ConfigError, ExitCode
from tests.support.system import is_alive
from tests.support.waiting import wait_until


def again(started):
    return asyncio.run(started[0].read_versions())


def script(tmp_path, text):
    path = tmp_path / "version.py"
    path.write_text(text)
    return f"'{sys.executable}' '{path}'"


def test_a_command_is_read_again_at_each_reload(started, tmp_path):
    command = script(tmp_path, "print('1.10.0')")
    assert main(["node", "--name", "n1", "--installed-command", command]) == 0
    assert started[0].settings.installed == "1.10.0"
    script(tmp_path, "print('2.0')")
    assert again(started) == ("2.0", "0")


def test_a_command_may_print_json(run, started, tmp_path):
    command = script(tmp_path, """print('{"name": "app", "version": "1.2"}')""")
    assert run("node", "--name", "n1", "--installed-command", command) == (0, "", "")
    assert started[0].settings.installed == "1.2"


def test_the_file_is_read_again_at_each_reload(started, tmp_path):
    toml = tmp_path / "peerupgrade.toml"
    toml.write_text('name = "n1"\ninstalled = "1.0"')
    assert main(["node"]) == 0
    toml.write_text('name = "n1"\ninstalled = "2.0"\nlowest_supported = "1.0"')
    assert again(started) == ("2.0", "1.0")


def test_a_higher_source_puts_all_ways_of_a_lower_one_aside(run, started, tmp_path):
    (tmp_path / "peerupgrade.toml").write_text('installed_command = "false"')
    assert run("node", "--name", "n1", "--installed", "1.0")[0] == 0
    assert started[0].settings.installed == "1.0"


def test_a_package_tells_its_version(run, started):
    assert run("node", "--name", "n1", "--installed-package", "peerupgrade")[0] == 0
    assert started[0].settings.installed == peerupgrade.__version__
    code, _, err = run("node", "--name", "n1", "--installed-package", "no-such-package")
    assert code == ExitCode.USAGE
    assert "installed_package 'no-such-package' is not installed" in err


def put_metadata(site, version, *, complete=True, name="myapp"):
    info = site / f"{name}-{version}.dist-info"
    info.mkdir(parents=True)
    (info / "INSTALLER").write_text("pip")
    if complete:
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        (info / "RECORD").touch()


@pytest.mark.parametrize("stale", ["1.0", "3.0"])  # a file system may list either one first
def test_what_an_interrupted_pip_has_left_does_not_count(tmp_path, stale):
    put_metadata(tmp_path, "2.0")
    put_metadata(tmp_path, stale, complete=False)
    assert package_version("myapp[extra]", [str(tmp_path)]) == "2.0"
    put_metadata(tmp_path, "2.5")
    with pytest.raises(ConfigError, match=r"2\.\d\.dist-info and .*2\.\d\.dist-info; install it"):
        package_version("myapp", [str(tmp_path)])


@pytest.mark.parametrize("how", ["link", "file"])
def test_only_packages_of_the_present_python_count(tmp_path, how):
    for python, version in (("3.9", "1.0"), ("3.12", "2.0"), ("3.10", "1.5")):
        put_metadata(tmp_path / "lib" / f"python{python}" / "site-packages", version)
    assert len(packages_of(tmp_path)) == 3, "nothing says which one it is"
    if how == "link":
        (tmp_path / "bin").mkdir()
        (tmp_path / "bin" / "python").symlink_to("/usr/bin/python3.12")
    else:
        (tmp_path / "pyvenv.cfg").write_text("home = /usr/bin\nversion_info = 3.12.1.final.0\n")
    assert package_version("myapp", packages_of(tmp_path)) == "2.0"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("print('one')", "version 'one' is not valid pep440"),
        ("print('1.0'); print('2.0')", "instead of a version; return the version alone"),
        ("", "printed '': it must print the version"),
        (
            "import sys; print('app 2.0', file=sys.stderr)",
            "printed 'app 2.0': it must print the version on stdout, not stderr",
        ),
        ("raise SystemExit('no such thing')", 'failed with status 1 and printed "no such thing"'),
        ("raise SystemExit(3)", "failed with status 3 and printed nothing"),
    ],
)
def test_a_command_that_does_not_tell_the_version(run, started, tmp_path, text, said):
    code, _, err = run("node", "--name", "n1", "--installed-command", script(tmp_path, text))
    assert code == ExitCode.USAGE
    assert said in err
    assert err.count("\n") == 1
    assert started == []


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("/no/such/program", "cannot be run: No such file"),
        ("echo '1.0", "cannot be split"),
        ("echo 1.0; echo 2.0", "has ';', but it runs without a shell"),
        ("   ", "is empty"),
    ],
)
def test_a_command_that_cannot_be_run(run, started, command, said):
    code, _, err = run("node", "--name", "n1", "--installed-command", command)
    assert code == ExitCode.USAGE
    assert said in err


def test_a_command_that_hangs_is_killed_with_its_children(run, started, tmp_path, monkeypatch):
    monkeypatch.setattr(installed_version, "_COMMAND_TIMEOUT_S", 1.0)
    command = "sh -c 'sleep 600 & echo $! > child; wait'"
    began_s = time.monotonic()
    code, _, err = run("node", "--name", "n1", "--installed-command", command)
    assert code == ExitCode.USAGE
    assert "did not finish within 1 s" in err
    assert time.monotonic() - began_s < 120
    wait_until(lambda: not is_alive(int((tmp_path / "child").read_text())))
