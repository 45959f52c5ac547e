"""Copies of a virtual environment as it was before each of the last installations.

pip restores only the package whose installation has failed, and a later installation of the earlier
version keeps newer dependencies. A copy brings everything back, without an index. Its files are
hard links, which need no space until pip replaces the originals: pip writes new files, and never
changes old ones.

The copies form a stack. Restoring one discards the newer ones, so that a release which was rolled
back is installed afresh if it is tried again.
"""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path

from peerupgrade.agent.commands.command_runs import WRITABLE_HINT
from peerupgrade.base.reading import bounded
from peerupgrade.errors import DiskError

_OWN = ".peerupgrade-"  # prefix of the files that the pip steps keep in the environment
_EARLIER = f"{_OWN}earlier-"  # and a number, which is higher for newer backups
_BACKUPS_MAX = 5


class EnvironmentCopy:
    """The backups of a virtual environment, kept inside it, by which installations are undone."""

    def __init__(self, venv: Path) -> None:
        self._venv = venv
        self._copy = venv / f"{_OWN}before"  # the newest backup, and the only one that 0.6.0 knows

    def has(self, package: str) -> bool:
        """Return whether a backup contains a package, `NAME==VERSION`."""
        return package in map(_label, self._backups())

    def installed(self, packages: str) -> None:
        """Save the list of packages after an installation, without which 0.6.0 restores nothing."""
        (self._copy / "left").write_text(packages, encoding="utf-8")

    def take(self, package: str) -> None:
        """Back up the environment before `NAME==VERSION` is replaced, or raise `DiskError`."""
        partial = self._venv / f"{_OWN}before.new"
        try:
            shutil.rmtree(partial, ignore_errors=True)
            shutil.copytree(
                self._venv,
                partial / "files",
                symlinks=True,
                ignore=lambda _, names: [name for name in names if name.startswith(_OWN)],
                copy_function=_link,
            )
            (partial / "package").write_text(package, encoding="utf-8")
            self._make_room(package)
            partial.rename(self._copy)
        except OSError as error:  # also shutil.Error
            reason = error.strerror or str(error)[:200]
            raise DiskError(
                f"{self._venv} cannot be copied before the installation ({reason})",
                hint=WRITABLE_HINT,
            ) from error

    def _make_room(self, package: str) -> None:
        """Free the place of the newest backup, and discard those that are no longer needed."""
        kept = [one for one in self._backups() if _label(one) not in (package, "")]
        for backup in {*self._backups()} - {*kept[: _BACKUPS_MAX - 1]}:
            _discard(backup)
        if self._copy.exists():
            number = max(map(_number, self._venv.glob(f"{_EARLIER}*")), default=0) + 1
            self._copy.rename(self._venv / f"{_EARLIER}{number}")

    def _backups(self) -> list[Path]:
        """Return the directories of the backups, newest first."""
        earlier = sorted(self._venv.glob(f"{_EARLIER}*"), key=_number, reverse=True)
        return [self._copy, *earlier] if self._copy.exists() else earlier

    def restore(self, package: str) -> None:
        """Restore the backup that `has` has found; an interrupted call can be repeated."""
        for backup in self._backups():
            if _label(backup) == package:
                backup.rename(self._copy)
                break
            _discard(backup)
        new, old = self._venv / f"{_OWN}new", self._venv / f"{_OWN}old"
        for directory in (new, old):
            shutil.rmtree(directory, ignore_errors=True)
        shutil.copytree(self._copy / "files", new, symlinks=True, copy_function=_link)
        old.mkdir()
        kept = {entry.name for entry in new.iterdir()}
        for entry in [path for path in self._venv.iterdir() if not path.name.startswith(_OWN)]:
            _clear_away(entry, old)
            if entry.name in kept:
                (new / entry.name).rename(entry)
        for entry in list(new.iterdir()):  # those that the installation had removed
            entry.rename(self._venv / entry.name)
        shutil.rmtree(old)
        new.rmdir()


def _label(backup: Path) -> str:
    """Return the `NAME==VERSION` that a backup contains; "" if it is partly deleted."""
    label = backup / "package"
    return bounded.file_text(label) if label.exists() else ""


def _number(backup: Path) -> int:
    return int(backup.name.removeprefix(_EARLIER))


def _discard(backup: Path) -> None:
    (backup / "package").unlink(missing_ok=True)  # first, so that a remainder is never restored
    shutil.rmtree(backup)


def _clear_away(entry: Path, trash: Path) -> None:
    """Move a file or directory into `trash`, which takes no time, or else delete it in place."""
    try:
        entry.rename(trash / entry.name)
    except OSError as error:
        # In a container, overlayfs cannot rename a directory that comes from the image.
        if error.errno != errno.EXDEV:
            raise
        shutil.rmtree(entry)


def _link(source: str, target: str) -> None:
    """Make `target` a hard link to `source`, or a copy if the file system cannot link it."""
    try:
        os.link(source, target, follow_symlinks=False)
    except OSError:
        shutil.copy2(source, target, follow_symlinks=False)
