"""`start-over` deletes a local cluster that has stopped, and nothing else."""

import fcntl
from contextlib import closing
from pathlib import Path

import pytest

from peerupgrade.adapters.disk import FileDisk
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.errors import ExitCode
from peerupgrade.runtime.resources import local_state


@pytest.fixture
def clusters(tmp_path, monkeypatch):
    """The directory of all clusters, in which `default` and `blue` are local ones."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    for name in ("default", "blue"):
        store = tmp_path / "peerupgrade" / name / ".store"
        store.mkdir(parents=True)
        (store / "lock").touch()
        save(store.with_name("n1"), str(store))
    return tmp_path / "peerupgrade"


def save(directory, store):
    with closing(FileDisk(directory)) as disk:
        disk.save(PersistedState(store=store))


def refused(run, clusters, *words):
    before = sorted(clusters.rglob("*"))
    code, _, err = run("start-over", *words)
    assert code != ExitCode.OK
    assert sorted(clusters.rglob("*")) == before
    return err


def test_it_deletes_only_the_named_cluster_and_can_be_repeated(run, clusters):
    assert run("start-over", "--cluster", "blue", "--yes")[0] == ExitCode.OK
    assert [one.name for one in clusters.iterdir()] == ["default"]
    code, _, err = run("start-over", "--cluster", "blue", "--yes")
    assert (code, "with --cluster, choose from: default" in err) == (ExitCode.OK, True)


def test_it_needs_a_confirmation(run, clusters):
    assert "add --yes" in refused(run, clusters)


def test_a_name_cannot_lead_to_another_directory(run, clusters):
    assert "cannot be used" in refused(run, clusters, "--cluster", "..", "--yes")


def test_it_refuses_while_a_node_runs(run, clusters):
    with closing(FileDisk(clusters / "default" / "n1")):
        assert "still runs on n1" in refused(run, clusters, "--yes")


def test_it_refuses_while_the_store_runs(run, clusters, monkeypatch):
    monkeypatch.setattr(local_state, "_STORE_ENDS_S", 0.0)
    with (clusters / "default" / ".store" / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "store" in refused(run, clusters, "--yes")


def test_it_refuses_a_node_of_an_external_store(run, clusters):
    save(clusters / "default" / "n2", "redis://127.0.0.1:6379/0")
    assert "'n2' has used the external store" in refused(run, clusters, "--yes")


def test_it_refuses_a_saved_state_that_shows_no_embedded_store(run, clusters):
    save(clusters / "old" / "n1", "")
    assert "not in its directory" in refused(run, clusters, "--cluster", "old", "--yes")


def test_it_refuses_if_the_environment_names_a_store(run, clusters, monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_STORE", "redis://127.0.0.1:6379")
    assert "external store" in refused(run, clusters, "--cluster", "blue", "--yes")
    assert "external store" in refused(run, clusters, "--yes")


@pytest.mark.parametrize("source", ["default", "option", "variable"])
def test_it_follows_the_settings_and_says_what_it_deletes(run, clusters, monkeypatch, source):
    file = "peerupgrade.toml" if source == "default" else "node.toml"
    Path(file).write_text('cluster = "blue"')
    if source == "variable":
        monkeypatch.setenv("PEERUPGRADE_CONFIG", file)
    _, _, err = run("start-over", "--yes", *(["--config", file] if source == "option" else []))
    assert [one.name for one in clusters.iterdir()] == ["default"]
    assert f"(nodes: n1) in {clusters / 'blue'}" in err


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ('store = "redis://:hunter22@127.0.0.1:6379"', "external store"),
        ('state_dir = "elsewhere"', "elsewhere"),
        ('colour = "blue"', "colour"),
    ],
)
def test_settings_without_a_local_cluster_need_a_name(run, clusters, settings, reason):
    Path("peerupgrade.toml").write_text(settings)
    err = refused(run, clusters, "--yes")
    assert (reason in err, "hunter22" in err) == (True, False)
    assert run("start-over", "--cluster", "blue", "--yes")[0] == ExitCode.OK


@pytest.mark.parametrize("state_dir", [".", "web/1", ".hidden"])
def test_it_notices_a_node_anywhere_in_the_directory(run, clusters, state_dir):
    directory = clusters / "default" / state_dir
    with closing(FileDisk(directory)):
        assert "still runs" in refused(run, clusters, "--yes")
    save(directory, "redis://127.0.0.1:6379/0")
    assert "external store" in refused(run, clusters, "--yes")


@pytest.mark.parametrize("file", ["store/lock", "n1/worker.lock"])
def test_it_respects_the_locks_of_workers_and_private_stores(run, clusters, monkeypatch, file):
    monkeypatch.setattr(local_state, "_STORE_ENDS_S", 0.0)
    path = clusters / "default" / file
    path.parent.mkdir(exist_ok=True)
    with path.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "still runs" in refused(run, clusters, "--yes")


def test_it_notices_a_node_that_starts_during_the_question(run, clusters, monkeypatch):
    started = []

    def confirm(_question):
        started.append(FileDisk(clusters / "default" / "n2"))
        return True

    monkeypatch.setattr("peerupgrade.cli.run.start_over.is_confirmed", confirm)
    _, _, err = run("start-over")
    started[0].close()
    assert "still runs on n2" in err
    assert (clusters / "default" / "n1" / "state").exists()


@pytest.mark.parametrize(
    "empty", [("--cluster", ""), ("--cluster=",), ("--config", ""), ("--config", " ")]
)
def test_an_empty_option_does_not_select_the_default_cluster(run, clusters, empty):
    assert "is empty" in refused(run, clusters, *empty, "--yes")


def test_the_answer_no_deletes_nothing(run, clusters, monkeypatch):
    monkeypatch.setattr("peerupgrade.cli.run.start_over.is_confirmed", lambda _question: False)
    assert "nothing was deleted" in refused(run, clusters)
