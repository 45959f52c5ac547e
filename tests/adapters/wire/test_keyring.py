"""Keys, keyrings and their file."""

import fcntl
import os
import stat

import pytest

from peerupgrade.adapters.keyring_file import KeyringFile
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.errors import ConfigError
from tests.adapters.wire.packets import KEY, KEYRING, OTHER_KEY

BOTH = Keyring([KEY, OTHER_KEY])


def names(keyring):
    return [key.name for key in keyring.keys]


class TestKeys:
    def test_a_key_comes_back_from_its_text(self):
        again = Key.from_text(f" {KEY.to_text()}\n")
        assert again.to_text() == KEY.to_text()
        assert again.id == KEY.id
        assert len(KEY.to_text()) == 44

    def test_key_ids_never_change(self):
        assert (KEY.name, OTHER_KEY.name) == ("80461204", "7756f3c3")

    def test_fresh_keys_differ(self):
        assert len({Key.new().to_text() for _ in range(100)}) == 100

    @pytest.mark.parametrize("text", ["", "x", KEY.to_text()[:-4], KEY.to_text() * 2, "ä" * 44])
    def test_an_invalid_key_is_not_repeated_in_the_error(self, text):
        with pytest.raises(ConfigError, match="32 bytes in base64; generate one with") as caught:
            Key.from_text(text)
        assert not text or text not in str(caught.value)

    def test_no_repr_has_a_key(self):
        assert (repr(KEY), repr(BOTH)) == (f"Key({KEY.name})", f"Keyring({KEY.name}, 7756f3c3)")


class TestKeyrings:
    def test_a_rotation(self):
        added = KEYRING.adding(OTHER_KEY)
        assert (names(added), added.sealing) == ([KEY.name, OTHER_KEY.name], KEY)
        used = added.using(OTHER_KEY.name)
        assert (names(used), used.sealing) == ([OTHER_KEY.name, KEY.name], OTHER_KEY)
        assert names(used.removing(KEY.name)) == [OTHER_KEY.name]

    def test_the_key_that_seals_is_not_removed(self):
        with pytest.raises(
            ConfigError, match="encrypts the packets of this node; first use another key"
        ):
            BOTH.removing(KEY.name)

    @pytest.mark.parametrize("change", ["using", "removing"])
    def test_the_error_for_an_unknown_key_lists_the_known_ones(self, change):
        with pytest.raises(ConfigError, match="the keyring has no key 'x': it has 80461204, 7756"):
            getattr(BOTH, change)("x")

    def test_a_key_is_added_once(self):
        with pytest.raises(ConfigError, match="key 80461204 is already in the keyring"):
            BOTH.adding(Key.from_text(KEY.to_text()))

    def test_none_and_too_many_are_refused(self):
        for keys in ([], [Key.new() for _ in range(17)]):
            with pytest.raises(ConfigError, match=f"the keyring has {len(keys)} keys: give from"):
                Keyring(keys)
        with pytest.raises(ConfigError, match="the keyring contains a key twice"):
            Keyring([KEY, KEY])


@pytest.fixture
def file(tmp_path):
    return KeyringFile(tmp_path / "keyring")


class TestFile:
    def test_keys_come_back_in_their_order(self, file):
        file.save(BOTH)
        assert names(file.load()) == names(BOTH)

    def test_only_the_owner_can_read_the_file(self, file):
        umask = os.umask(0)
        try:
            file.save(KEYRING)
        finally:
            os.umask(umask)
        assert stat.S_IMODE(file.path.stat().st_mode) == 0o600
        assert list(file.path.parent.iterdir()) == [file.path]

    def test_spaces_and_remarks_do_not_matter(self, file):
        file.save(KEYRING)
        file.path.write_text(f"# mine\n\n  {OTHER_KEY.to_text()} \r\n{KEY.to_text()}")
        assert names(file.load()) == [OTHER_KEY.name, KEY.name]

    @pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o602, 0o644])
    def test_a_file_that_others_can_read_is_refused(self, file, mode):
        file.save(KEYRING)
        file.path.chmod(mode)
        with pytest.raises(ConfigError, match=rf"mode is {mode:04o}: run chmod 600 .*"):
            file.load()

    @pytest.mark.parametrize(
        ("content", "said"),
        [
            (b"", "keyring: the keyring has 0 keys"),
            (b"secret-but-no-key", "keyring: this is not a key"),
            (b"\xff\xfe", "line 1 is not UTF-8; save it as UTF-8"),
            (b"#" * 20_000, "is not a keyring"),
            (
                f"{KEY.to_text()}\n{KEY.to_text()}\n".encode(),
                "keyring: the keyring contains a key twice",
            ),
        ],
    )
    def test_errors_name_the_problem_without_secrets(self, file, content, said):
        file.save(KEYRING)
        file.path.write_bytes(content)
        with pytest.raises(ConfigError, match=said) as caught:
            file.load()
        assert "secret-but" not in str(caught.value)
        assert KEY.to_text() not in str(caught.value)

    def test_a_missing_file_is_an_error(self, file):
        with pytest.raises(ConfigError, match=r"cannot be read .No such file.*create one with"):
            file.load()

    def test_a_failed_change_keeps_what_was_there(self, file, monkeypatch):
        file.save(KEYRING)

        def fail(*_):
            raise OSError(28, "No space left on device")

        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", fail)
            with pytest.raises(ConfigError, match=r"cannot be written .No space left"):
                file.save(BOTH)
        assert names(file.load()) == names(KEYRING)
        assert list(file.path.parent.iterdir()) == [file.path]

    def test_a_second_editor_has_to_wait(self, file):
        other = os.open(file.path.parent, os.O_RDONLY)
        with file.editing(), pytest.raises(BlockingIOError):
            fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.close(other)

    def test_a_change_is_seen_once(self, file):
        file.save(KEYRING)
        file.load()
        assert file.changed() is None
        file.save(BOTH)
        assert names(file.changed()) == names(BOTH)
        assert file.changed() is None
