"""`keygen` and `keyring`."""

import io
import json
import os
import stat
import sys

import pytest

from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key
from peerupgrade.cli import main
from peerupgrade.errors import ConfigError, ExitCode
from tests.adapters.wire.packets import KEY, OTHER_KEY


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.delenv("PEERUPGRADE_KEYRING", raising=False)
    return tmp_path / "keys"


@pytest.fixture
def run(path, capsys, monkeypatch):
    """Runs one command on the keyring; gives its exit code, stdout and stderr."""

    def run_main(*words, stdin="", encoding="utf-8"):
        typed = io.TextIOWrapper(io.BytesIO(stdin.encode(encoding)), "utf-8")
        monkeypatch.setattr(sys, "stdin", typed)
        code = main(("keyring", *words, "--keyring", str(path)))
        out, err = capsys.readouterr()
        assert KEY.to_text() not in out + err
        return code, out, err

    return run_main


@pytest.fixture
def both(run):
    for key in (KEY, OTHER_KEY):
        assert run("add", stdin=f"{key.to_text()}\n")[:2] == (0, f"{key.name}\n")


def names(path):
    return [key.name for key in KeyringFile(path).load().keys]


def test_keygen_prints_a_fresh_key(capsys):
    texts = set()
    for _ in range(2):
        assert main(["keygen"]) == 0
        texts.add(capsys.readouterr().out)
    assert len({Key.from_text(text).name for text in texts}) == 2


def test_the_first_key_makes_the_file_and_seals(run, path):
    code, out, err = run("add", "--new")
    assert (code, out) == (0, f"{names(path)[0]}\n")
    assert err == f"peerupgrade: key {names(path)[0]} encrypts: copy the file to every node\n"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_a_rotation(run, path):
    run("add", stdin=KEY.to_text())
    _, out, err = run("add", stdin=OTHER_KEY.to_text())
    assert out == f"{OTHER_KEY.name}\n"
    assert "can decrypt: add it on all nodes, then run keyring use; 80461204 encrypts" in err
    assert names(path) == [KEY.name, OTHER_KEY.name]
    code, out, err = run("use", OTHER_KEY.name)
    assert (code, out) == (0, f"{OTHER_KEY.name}\n")
    assert err.startswith(f"peerupgrade: key {OTHER_KEY.name} encrypts: use it on all nodes")
    code, out, err = run("remove", KEY.name)
    assert (code, out) == (0, f"{KEY.name}\n")
    assert err == f"peerupgrade: key {KEY.name} is removed; {OTHER_KEY.name} encrypts\n"
    assert names(path) == [OTHER_KEY.name]


def test_the_list_has_ids_only(run, both):
    assert run("list") == (0, f"KEY       ENCRYPTS\n{KEY.name}  yes\n{OTHER_KEY.name}  -\n", "")
    code, out, _ = run("list", "-o", "json")
    assert code == 0
    keys = [{"key": KEY.name, "seals": True}, {"key": OTHER_KEY.name, "seals": False}]
    assert json.loads(out) == {"keys": keys}


def test_a_change_as_json_shows_the_new_keys(run, both):
    _, out, err = run("use", OTHER_KEY.name, "-o", "json")
    keys = [{"key": OTHER_KEY.name, "seals": True}, {"key": KEY.name, "seals": False}]
    assert (json.loads(out), err) == ({"key": OTHER_KEY.name, "keys": keys}, "")


def test_the_key_that_seals_is_not_removed(run, path, both):
    code, out, err = run("remove", KEY.name)
    assert (code, out) == (ExitCode.USAGE, "")
    assert "first use another key on all nodes: peerupgrade keyring use KEY" in err
    assert names(path) == [KEY.name, OTHER_KEY.name]


@pytest.mark.parametrize("word", ["use", "remove"])
def test_an_unknown_key_is_an_error(run, both, word):
    code, _, err = run(word, "nope")
    assert code == ExitCode.USAGE
    assert f"the keyring has no key 'nope': it has {KEY.name}, {OTHER_KEY.name}" in err


@pytest.mark.parametrize("stdin", ["", "hello", KEY.to_text()[:-2]])
def test_an_invalid_key_creates_no_file(run, path, stdin):
    code, _, err = run("add", stdin=stdin)
    assert code == ExitCode.USAGE
    assert "generate one with `peerupgrade keygen`" in err
    assert not path.exists()


def test_a_key_that_windows_has_saved_is_read(run):
    code, out, _ = run("add", stdin=f"{KEY.to_text()}\r\n", encoding="utf-8-sig")
    assert (code, out) == (0, f"{KEY.name}\n")


def test_an_invisible_character_in_a_key_is_named(run):
    code, _, err = run("add", stdin=f"{KEY.to_text()}\u200b")
    assert code == ExitCode.USAGE
    assert "the key has the invisible character U+200B" in err


def test_quotes_around_the_variable_are_ignored(both, path, monkeypatch, capsys):
    monkeypatch.setenv("PEERUPGRADE_KEYRING", f'"{path}"')
    assert main(["keyring", "list"]) == 0
    assert KEY.name in capsys.readouterr().out


def test_bytes_that_are_no_text_are_no_key(path, monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"\xff" * 50), "utf-8"))
    assert main(["keyring", "add", "--keyring", str(path)]) == ExitCode.USAGE
    assert "the standard input: line 1 is not UTF-8" in capsys.readouterr().err


def test_at_a_terminal_the_key_is_asked_for_unseen(run, path, monkeypatch, capsys):
    class Terminal(io.StringIO):
        def isatty(self):
            return True

    monkeypatch.setattr("peerupgrade.cli.change.keyring.getpass", lambda _: KEY.to_text())
    monkeypatch.setattr(sys, "stdin", Terminal())
    assert main(["keyring", "add", "--keyring", str(path)]) == 0
    assert names(path) == [KEY.name]


def test_one_that_others_may_read_is_refused(run, path, both):
    path.chmod(0o644)
    for words in (("list",), ("add", "--new"), ("use", KEY.name), ("remove", KEY.name)):
        code, _, err = run(*words)
        assert code == ExitCode.USAGE
        assert f"other users can read the keyring {path}" in err


def test_a_missing_file_has_a_hint(run, path):
    code, _, err = run("list")
    assert code == ExitCode.USAGE
    assert f"the keyring {path} cannot be read (No such file or directory); create one with" in err


def test_a_missing_directory_is_an_error(path, capsys):
    there = path.parent / "no" / "keys"
    assert main(["keyring", "add", "--new", "--keyring", str(there)]) == ExitCode.USAGE
    assert f"{there} cannot be edited (No such file or directory)" in capsys.readouterr().err


def test_the_environment_can_name_the_file(run, path, both, monkeypatch, capsys):
    monkeypatch.setenv("PEERUPGRADE_KEYRING", str(path))
    assert main(["keyring", "list"]) == 0
    assert KEY.name in capsys.readouterr().out


def test_without_a_file_the_error_names_the_option(run, capsys):
    assert main(["keyring", "list"]) == ExitCode.USAGE
    assert "--keyring" in capsys.readouterr().err


@pytest.mark.skipif(os.geteuid() != 0, reason="only root has files of root")
def test_root_may_give_a_keyring_to_the_group_of_a_service(path, monkeypatch):
    path.write_text(KEY.to_text())
    path.chmod(0o440)  # as Kubernetes mounts a secret
    monkeypatch.setattr(os, "geteuid", lambda: 10001)
    assert len(KeyringFile(path).load().keys) == 1
    path.chmod(0o444)
    with pytest.raises(ConfigError, match="other users can read"):
        KeyringFile(path).load()


def access(path):
    status = path.stat()
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
@pytest.mark.parametrize("before", [(10001, 10002, 0o400), (0, 10002, 0o640)])
def test_a_rotation_by_root_keeps_owner_group_and_mode(run, path, both, before):
    os.chown(path, *before[:2])
    path.chmod(before[2])
    for words in (("add", "--new"), ("use", OTHER_KEY.name), ("remove", KEY.name)):
        assert (run(*words)[0], access(path)) == (ExitCode.OK, before)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
@pytest.mark.parametrize(
    ("before", "is_changed"),
    [((10001, 0, 0o600), False), ((0, 10002, 0o640), False), ((0, 10002, 0o600), True)],
)
def test_a_user_who_cannot_give_files_away_locks_nobody_out(
    run, path, both, monkeypatch, before, is_changed
):
    def refuse(*_):
        raise PermissionError(1, "Operation not permitted")

    os.chown(path, *before[:2])
    path.chmod(before[2])
    monkeypatch.setattr(os, "fchown", refuse)
    _, _, err = run("use", OTHER_KEY.name)
    assert (names(path)[0] == OTHER_KEY.name) == is_changed
    assert ("run the command as root" in err) != is_changed
    assert list(path.parent.iterdir()) == [path]


def test_a_change_reaches_the_file_behind_a_link(run, path, both):
    target = path.rename(path.with_name("target"))
    path.symlink_to(target.name)
    run("use", OTHER_KEY.name)
    assert (path.is_symlink(), names(target)[0]) == (True, OTHER_KEY.name)


def test_a_change_keeps_extended_attributes(run, path, both):
    try:
        os.setxattr(path, "user.label", b"secret")
    except OSError:
        pytest.skip("this file system has no extended attributes")
    run("use", OTHER_KEY.name)
    assert os.getxattr(path, "user.label") == b"secret"
