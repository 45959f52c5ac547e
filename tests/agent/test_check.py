"""`--check` refuses what a start would refuse, and so does the replacement of an agent."""

import json
import socket

import pytest

from peerupgrade.adapters.disk import FileDisk
from peerupgrade.agent.program.handover import CHECKED, Handover
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.errors import ExitCode
from tests.core.builders import record

NODE = 'name = "a"\ninstalled = "1.0"\nstate_dir = "state"\nstore = "redis://127.0.0.1:1"\n'


@pytest.fixture
def check(run, tmp_path):
    """Checks settings; returns what is wrong with them."""

    def check_settings(text="", node=NODE):
        (tmp_path / "peerupgrade.toml").write_text(node + text)
        code, out, err = run("node", "--check")
        assert (code == ExitCode.OK) == (out.strip() == CHECKED) == (not err)
        return err

    return check_settings


def test_a_store_that_is_down_is_no_mistake(check, tmp_path):
    assert check() == ""
    assert not (tmp_path / "state").exists(), "the check may run as another user"


@pytest.mark.parametrize(
    ("text", "wrong"),
    [
        ('lock_servers = ["redis:/l1", "redis://l2"]', "the store URL has no scheme"),
        ('tokens = "bad"', "line 1 of bad is no token"),
        ('keyring = "bad"', "the keyring bad"),
        ('certificate = "bad"\ncertificate_key = "bad"', "the certificate cannot be used"),
        ('listen = "192.0.2.1:0"\ntoken = "x"\ninsecure_http = true', "cannot listen on 192.0.2.1"),
        ('gossip = "192.0.2.1:0"\nkeyring = "good"', "gossip cannot listen on 192.0.2.1"),
        ('health_address = "localhost"', "address 'localhost' cannot be used"),
        ('notify_command = "true"\nnotify_events = ["x"]', "'x'"),
        ('run = "/opt/{version}/app"', "/opt/1.0/app, which is missing or not executable"),
        ('run = "true"\nrun_listen = ["localhost:8000"]', "'localhost' is not an IP address"),
        ('run = "true"\nrun_listen = ["192.0.2.1:8000"]', "cannot listen on 192.0.2.1:8000"),
        ('run_listen = ["127.0.0.1:8000"]', "run_listen is given without run"),
        ('verify_command = "./bad {version}"', "needs ./bad, which is missing or not executable"),
        ('[label_commands]\nload = "./bad"', "label_commands.load needs ./bad"),
        ('[[checks]]\nname = "c"\ncommand = "./bad"\nat_most = 1', "the check c needs"),
    ],
)
def test_everything_that_the_settings_name_is_built(check, run, tmp_path, text, wrong):
    (tmp_path / "bad").write_text("nonsense")
    run("keyring", "add", "--new", "--keyring", "good")
    assert wrong in check(text)


def test_a_useless_gossip_address_fails_a_check_but_no_replacement(check, tmp_path, monkeypatch):
    text = 'advertise = "192.0.2.1:7946"'
    assert "which other machines cannot reach" in check(text)
    running = {"node": ("default", "a", str(tmp_path / "state"))}
    monkeypatch.setenv("_PEERUPGRADE_HANDOVER", json.dumps(running))
    assert check(text) == ""


def test_a_port_is_free_or_held_by_the_running_agent(check, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        listen = f'listen = "127.0.0.1:{taken.getsockname()[1]}"'
        assert "the port is in use" in check(listen)
        disk = FileDisk(tmp_path / "state")
        assert check(listen) == ""
        disk.close()


def test_a_replacement_keeps_the_identity_of_the_node(check, tmp_path, monkeypatch):
    def replacing(*node):
        known = Handover(node=(*node, str(tmp_path / "state")))
        monkeypatch.setenv("_PEERUPGRADE_HANDOVER", json.dumps({"node": known.node}))

    replacing("default", "a")
    assert check() == ""
    replacing("default", "b")
    assert "so this would be another node: change it back, or restart the agent" in check()


@pytest.mark.parametrize(
    ("store", "wrong"),
    [('store = "redis://127.0.0.1:1"', "does not answer, and the cluster is in"), ("", "no store")],
)
def test_another_store_must_have_the_cluster(check, tmp_path, store, wrong):
    disk = FileDisk(tmp_path / "state")
    disk.save(PersistedState(record=record(), store="redis://127.0.0.1:2/0"))
    disk.close()
    node = NODE.replace('store = "redis://127.0.0.1:1"', store)
    assert wrong in check(node=node)
