"""Files that commands write and read work for any text, including none."""

import pytest

from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key
from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.cli.options.strategy import ChosenStrategy
from peerupgrade.cli.run.init import init
from peerupgrade.errors import ConfigError


@pytest.mark.parametrize("text", ["\U0001f680 \U00020bb7", 'a"\\n\n\t\x7f', "a\xa0b\ufeff\u2028"])
def test_init_writes_texts_that_are_read_back_unchanged(tmp_path, text):
    run = f"echo '{text}'"
    init(tmp_path, name="n1", store="", installed_command="echo 1.0", run=run)
    assert read_configuration({}, str(tmp_path / "peerupgrade.toml")).agent.run == run


def test_init_writes_nothing_for_bytes_that_are_no_text(tmp_path):
    with pytest.raises(ConfigError, match="run is not valid text"):
        init(tmp_path, name="n1", store="", installed_command="", run="echo \udcff")
    assert not (tmp_path / "peerupgrade.toml").exists()


def test_a_keyring_may_have_comments_in_any_language(tmp_path):
    key, path = Key(bytes(32)), tmp_path / "keys"
    path.touch(0o600)
    path.write_text(f"# im\xa0März\n{key.to_text()} # nächster\n", "utf-8")
    assert KeyringFile(path).load().sealing.name == key.name


def test_an_empty_strategy_gets_a_warning(tmp_path, capsys):
    (tmp_path / "careful.toml").write_text("# to do\n")
    assert ChosenStrategy(tmp_path / "careful.toml").given() == {}
    assert "careful.toml is empty" in " ".join(capsys.readouterr().err.split())
