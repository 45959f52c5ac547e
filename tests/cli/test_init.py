"""`peerupgrade init` writes settings that a node can start with, and a valid unit."""

import os
import select
import shutil
import subprocess
import sys
from io import StringIO
from pathlib import Path

import pytest

from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.cli.run import init
from peerupgrade.errors import ExitCode


@pytest.fixture
def written(run, tmp_path):
    options = ("--name", "n1", "--store", "redis://:secret@10.0.0.5", "--run", "myapp --port 80")
    code, _, err = run("init", str(tmp_path / "etc"), *options)
    assert code == ExitCode.OK, err
    return tmp_path / "etc"


def test_a_node_can_start_with_the_settings(written):
    path = written / "peerupgrade.toml"
    found = read_configuration({}, str(path))
    assert found.node == {
        "name": "n1",
        "store": "redis://:secret@10.0.0.5",
        "gossip_between_machines": True,
    }
    assert found.agent.run == "myapp --port 80"
    assert path.stat().st_mode & 0o077 == 0
    text = path.read_text()
    assert found.agent.catch_up
    assert text.index("#[labels]") > text.rindex("catch_up = ")
    path.write_text(text.replace("#[labels]", "[labels]").replace("#rack", "rack"))
    assert read_configuration({}, str(path)).node["labels"] == {"rack": "r1"}


@pytest.mark.parametrize("store", ["", "redis://localhost", "unix:///r.sock", "redis://192.0.2.9"])
def test_only_a_remote_store_makes_one_file_for_all_hosts(run, monkeypatch, store):
    _, _, err = run("init", "--store", store)
    monkeypatch.setattr("socket.gethostname", lambda: "second.example")
    settings = read_configuration({}, None).settings_with("1.0")
    effects = {"7946" in err, settings.gossip == "[::]:7946", settings.name == "second"}
    assert effects == {"192" in store}
    own = read_configuration({"gossip": "127.0.0.1:0"}, None).settings_with("1.0")
    assert own.gossip == "127.0.0.1:0"


def test_install_on_hosts_opens_a_port_only_in_a_first_installation(tmp_path):
    def added(more=""):
        (tmp_path / "new").write_text(f'store = "redis://192.0.2.9"\n{more}')
        command = [sys.executable, "-m", "peerupgrade.agent.config.hosts", "new", "installed"]
        return subprocess.check_output(command, text=True)

    line = added()
    assert line.startswith("gossip_between_machines = true")
    assert added('gossip = ""') == ""
    for installed in (line, ""):
        (tmp_path / "installed").write_text(installed)
        assert added() == installed


def test_the_command_to_try_can_be_pasted(run, tmp_path):
    _, _, err = run("init", str(tmp_path / "my etc"), "--name", "n1")
    assert f"peerupgrade node --config '{tmp_path}/my etc/peerupgrade.toml'" in err


def test_existing_files_are_kept(written, run):
    before = (written / "peerupgrade.toml").read_text()
    code, _, err = run("init", str(written), "--name", "n2")
    assert code == ExitCode.USAGE
    assert "exists: name another directory" in err
    assert (written / "peerupgrade.toml").read_text() == before


@pytest.fixture
def unit_in(run, tmp_path, monkeypatch):
    """Writes the unit of a peerupgrade that is installed in some directory."""

    def write(directory, *, script="peerupgrade"):
        python = tmp_path / directory / "bin" / "python"
        python.parent.mkdir(parents=True)
        for program in (python, python.with_name(script)):
            program.write_text("#!/bin/sh\n")
            program.chmod(0o755)
        monkeypatch.setattr(sys, "executable", str(python))
        code, _, err = run("init", str(tmp_path / directory / "etc"), "--name", "n1")
        assert code == ExitCode.OK
        return tmp_path / directory / "etc" / "peerupgrade.service", err

    return write


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize("directory", ["my apps", "100%", "%h $HOME", "a$b"])
def test_the_unit_finds_its_files_below_any_path(unit_in, directory):
    unit, err = unit_in(directory)
    assert "warning" not in err
    command = ["systemd-analyze", "verify", unit]
    verified = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (verified.returncode, verified.stderr) == (0, "")


def test_a_path_that_no_service_can_use_is_named(unit_in, tmp_path):
    _, err = unit_in("ann's")
    assert f"systemd accepts no quotes and no backslashes in {tmp_path}" in err


def test_a_command_without_a_script_beside_it_is_started_as_a_module(unit_in):
    """As with `pip install --user`."""
    unit, _ = unit_in("usr", script="other")
    assert "/bin/python -m peerupgrade node --config" in unit.read_text()


@pytest.mark.parametrize(
    ("place", "seen"),
    [
        ("/home/ann/.venv/bin", {"ProtectHome=read-only", "PrivateTmp=yes"}),
        ("/tmp/venv/bin", {"ProtectHome=yes", "PrivateTmp=no"}),
        ("/opt/venv/bin", {"ProtectHome=yes", "PrivateTmp=yes"}),
    ],
)
def test_the_unit_sees_the_directory_that_its_command_is_in(place, seen):
    text = init._unit(Path("/etc/x.toml"), "ann", [f"{place}/peerupgrade"], [Path(place)])
    assert seen <= set(text.splitlines())


def test_the_unit_sees_the_program_that_the_agent_runs(run, tmp_path):
    program = tmp_path / "app"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    assert list(init._programs("", f"'{program}' --port 80", "no-such-program", "a | b")) == [
        program
    ]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root writes a unit for another user")
def test_a_directory_that_is_closed_to_the_service_is_named(tmp_path):
    (tmp_path / "closed").mkdir(mode=0o700)
    (tmp_path / "closed" / "x").touch()
    (problem,) = init._service_problems("nobody", [tmp_path / "closed" / "x"])
    assert "user nobody cannot enter " in problem
    assert list(init._service_problems("root", [tmp_path / "closed" / "x"])) == []


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_systemd_accepts_the_unit_and_finds_it_hardened(written):
    unit = str(written / "peerupgrade.service")
    verified = subprocess.run(
        ["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False
    )
    assert (verified.returncode, verified.stderr) == (0, "")
    command = ["systemd-analyze", "security", "--offline=yes", "--threshold=30", unit]
    assert subprocess.run(command, capture_output=True, check=False).returncode == 0


def probes():
    own = read_configuration({}, None).agent
    return own.health_url, own.version_url, own.version_command


@pytest.mark.parametrize(
    ("probe", "wait_s"), [((), 10), (("--health-url", "http://localhost/"), 2)]
)
def test_a_program_with_a_probe_need_not_run_long_to_count_as_healthy(run, probe, wait_s):
    run("init", "--run", "app", *probe)
    assert read_configuration({}, None).agent.healthy_after_s == wait_s


@pytest.fixture
def terminal(monkeypatch):
    """Gives `init` a terminal, and returns the function that types into it."""
    keyboard, device = os.openpty()
    with open(device) as stdin:  # noqa: PTH123 - it is a descriptor
        monkeypatch.setattr(sys, "stdin", stdin)

        def type_ahead(text):
            os.write(keyboard, text.encode())
            select.select([device], [], [], 60)

        yield type_ahead
    os.close(keyboard)


@pytest.mark.parametrize(
    ("answer", "probe"),
    [("http://localhost/v", ("http://localhost/v", "")), ("ctl version", ("", "ctl version"))],
)
def test_a_person_is_asked_for_the_probes(run, monkeypatch, answer, probe):
    typed = StringIO(f"n1\n\n\n\nhttp://localhost/up\n{answer}\n")
    typed.isatty = lambda: True
    monkeypatch.setattr(sys, "stdin", typed)
    run("init")
    assert probes() == ("http://localhost/up", *probe)


@pytest.mark.parametrize("more", ["", "http://localhost/up"])
def test_a_script_may_feed_only_the_first_answers(run, terminal, more):
    terminal("n1\n\ncat version\napp\n" + (more and f"{more}\n"))
    code, _, _ = run("init")
    assert (code, probes()) == (ExitCode.OK, (more, "", ""))


def test_the_cluster_gets_only_a_name_that_is_given(run, terminal):
    def written(directory, *options):
        assert run("init", directory, *options)[0] == ExitCode.OK
        return read_configuration({}, f"{directory}/peerupgrade.toml").settings_with("1").cluster

    given = ("--name=n1", "--store=", "--installed-command=v", "--run=")
    assert written("unnamed", *given) == "default"
    assert written("named", *given, "--cluster=shop") == "shop"
    assert run("init", *given, "--cluster=a b")[0] == ExitCode.USAGE
    terminal("n1\n\n\n\n\n\nblog\n")
    assert written("asked") == "blog"


def test_a_script_with_the_first_options_is_asked_nothing(run, terminal):
    run("init", "--name=n1", "--store=", "--installed-command=v", "--run=", "--version-command=w")
    assert probes() == ("", "", "w")


@pytest.mark.parametrize(
    "options",
    [
        ["--health-url=localhost:80"],
        ["--version-url=http://$HOST/"],
        ["--version-command=a | b"],
        ["--version-url=http://localhost/", "--version-command=v"],
    ],
)
def test_a_probe_that_no_agent_accepts_is_not_written(run, options):
    assert run("init", *options)[0] == ExitCode.USAGE
    assert not Path("peerupgrade.toml").exists()
