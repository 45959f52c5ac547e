"""`start-over` deletes a local cluster that has stopped, and nothing else."""

import fcntl
from contextlib import closing

import pytest

from peerupgrade.adapters.disk import FileDisk
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.errors import ExitCode
from peerupgrade.runtime import local_state


@pytest.fixture
def clusters(tmp_path, monkeypatch):
    """The directory of all clusters, in which `default` and `blue` are local ones."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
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
    assert (code, "--cluster can name default" in err) == (ExitCode.OK, True)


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


def test_it_refuses_an_older_release_that_shows_no_embedded_store(run, clusters):
    save(clusters / "old" / "n1", "")
    assert "not in its directory" in refused(run, clusters, "--cluster", "old", "--yes")


def test_it_refuses_if_the_environment_names_a_store(run, clusters, monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_STORE", "redis://127.0.0.1:6379")
    assert "external store" in refused(run, clusters, "--yes")
