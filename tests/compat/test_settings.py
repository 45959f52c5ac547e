"""Settings of release 0.1.0 work in every source."""

import pytest

from peerupgrade.agent.config.configuration import read_configuration, warnings
from peerupgrade.cli import main

BASE = 'name = "a"\ninstalled = "1.0"\n'


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "a.toml"
    path.write_text(BASE)
    return path


def test_in_a_file(file, caplog):
    file.write_text(BASE + 'look_command = "true"\n')
    assert read_configuration({}, str(file)).agent.is_done_command == "true"
    assert caplog.messages == ["look_command is deprecated: use is_done_command"]


def test_in_the_environment(file, monkeypatch, caplog):
    monkeypatch.setenv("PEERUPGRADE_LOOK_COMMAND", "true")
    assert read_configuration({}, str(file)).agent.is_done_command == "true"
    assert list(warnings({})) == []
    (said,) = caplog.messages
    assert said.endswith("use PEERUPGRADE_IS_DONE_COMMAND")


def test_as_an_option(file, capsys):
    words = ["node", "--check", "--config", str(file), "--look-command", "true"]
    assert main(words) == 0
    err = capsys.readouterr().err
    assert "peerupgrade: --look-command is deprecated: use --is-done-command\n" in err


def test_a_token_without_tls(file, caplog):
    file.write_text(BASE + 'listen = "192.0.2.1:8008"\ntoken = "0123456789abcdef"\n')
    read_configuration({}, str(file)).settings_with("1.0")
    assert "there is no certificate" in caplog.text
