"""Stores the keys that encrypt gossip in a file, one per line in base64. The first key encrypts.

Theory of operation: the file is always replaced as a whole, so a reader never sees half a change. A
node checks every second whether the file has changed. If it cannot be read, the node keeps its
keys: a mistake in an editor must not stop the gossip of a cluster.
"""

from __future__ import annotations

import logging
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeAlias

from peerupgrade.adapters.posix import IS_POSIX
from peerupgrade.adapters.replacing import copy_access
from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.base.reading import bounded
from peerupgrade.base.reading.texts import decode, entries
from peerupgrade.base.wording.secrecy import keep_secret
from peerupgrade.errors import ConfigError

if IS_POSIX:
    import fcntl

_log = logging.getLogger(__name__)

_HEADER = "# Gossip keys. The first one encrypts. To change them: peerupgrade keyring --help\n"
_BYTES_MAX = 16 * 1024

_FileState: TypeAlias = tuple[int, ...]


class KeyringFile:
    """The file with the keys that encrypt gossip."""

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)
        self._loaded: _FileState | None = None

    def load(self) -> Keyring:
        """Read the keys; raise `ConfigError` if that fails, or if other users can read them."""
        self._loaded = self._file_state()
        lines = dict(entries(self._read(), f"the keyring {self.path}"))
        keep_secret(*lines.values())
        try:
            return Keyring(map(Key.from_text, lines.values()))
        except ConfigError as error:
            raise ConfigError(f"{self.path}: {error.args[0]}", hint=error.hint) from None

    def changed(self) -> Keyring | None:
        """Return the keys if their file has changed, or else None. An error is logged once."""
        if self._file_state() == self._loaded:
            return None
        try:
            keyring = self.load()
        except ConfigError as error:
            _log.error("keeping the previous gossip keys: %s", error)
            return None
        _log.info(
            "The keyring %s was read. Keys in it: %d. The key %s encrypts.",
            self.path,
            len(keyring.keys),
            keyring.sealing.name,
        )
        return keyring

    def save(self, keyring: Keyring) -> None:
        """Replace the file atomically, keeping its owner and mode, or raise `ConfigError`."""
        text = _HEADER + "".join(f"{key.to_text()}\n" for key in keyring.keys)
        try:
            fd, draft = tempfile.mkstemp(dir=self.path.parent)  # its mode is 0600
            try:
                with os.fdopen(fd, "w", encoding="ascii") as file:
                    file.write(text)
                    file.flush()
                    copy_access(self.path, fd)
                    os.fsync(fd)
                Path(draft).replace(self.path)
            except BaseException:
                Path(draft).unlink(missing_ok=True)
                raise
        except PermissionError as error:
            raise ConfigError(
                f"the keyring {self.path} cannot be written ({error.strerror})",
                hint="run the command as root, or as the owner of the file and its directory",
            ) from error
        except OSError as error:
            raise self._error("cannot be written", error) from error

    @contextmanager
    def editing(self) -> Iterator[None]:
        """Keep other processes from editing the keyring file during a `with` block.

        The lock is on the file's directory, so it also covers other keyring files there. If `path`
        is a symbolic link, it becomes the link's target, so that saving does not replace the link.

        Raises:
            ConfigError: The directory does not exist.
        """
        try:
            if self.path.is_symlink() and self.path.exists():
                self.path = self.path.resolve()
            fd = os.open(self.path.parent, os.O_RDONLY | os.O_DIRECTORY)
        except OSError as error:
            raise self._error("cannot be edited", error) from error
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)

    def _read(self) -> str:
        try:
            with self.path.open("rb") as file:
                status = os.fstat(file.fileno())
                data = bounded.whole(file, _BYTES_MAX)
        except bounded.TooLargeError:
            raise ConfigError(
                f"{self.path} is not a keyring", hint="create one with peerupgrade keyring add"
            ) from None
        except OSError as error:
            raise self._error("cannot be read", error) from error
        mode = stat.S_IMODE(status.st_mode)
        # root can give a file to the group of one service, as Kubernetes does with secrets. Only
        # root can change the keys in such a file, so root must be able to read it, too.
        by_root = status.st_uid == 0 and (os.geteuid() != 0 or status.st_gid != 0)
        if mode & (0o037 if by_root else 0o077):
            raise ConfigError(
                f"other users can read the keyring {self.path}, its mode is {mode:04o}",
                hint=f"run chmod 600 {self.path}, and replace the keys if anyone has read them",
            )
        return decode(data, f"the keyring {self.path}")

    def _file_state(self) -> _FileState | None:
        try:
            status = self.path.stat()
        except OSError:
            return None
        access = status.st_mode, status.st_uid, status.st_gid
        return status.st_mtime_ns, status.st_ino, status.st_size, *access

    def _error(self, what: str, error: OSError) -> ConfigError:
        return ConfigError(
            f"the keyring {self.path} {what} ({error.strerror})",
            hint="create one with: peerupgrade keyring add --new --keyring FILE",
        )
