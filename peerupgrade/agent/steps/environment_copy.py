"""A copy of a virtual environment as it was before an installation.

pip restores only the package whose installation has failed, and a later installation of the earlier
version keeps newer dependencies. The copy brings everything back, without an index. Its files are
hard links, which need no space until pip replaces the originals: pip writes new files, and never
changes old ones.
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


class EnvironmentCopy:
    """A backup of a virtual environment, kept inside it, with which an installation is undone."""

    def __init__(self, venv: Path) -> None:
        self._venv = venv
        self._copy = venv / f"{_OWN}before"

    def has(self, package: str, since: str | None = None) -> bool:
        """Return whether the backup contains a package, `NAME==VERSION`, and may be restored.

        `since` lists the packages that are installed now. If they differ from those after the
        upgrade, the result is False, because a restore would also undo later changes. None skips
        this comparison, as after an unfinished upgrade.
        """
        label, left = self._copy / "package", self._copy / "left"
        if not label.exists() or bounded.file_text(label) != package:
            return False
        return since is None or (left.exists() and bounded.file_text(left) == since)

    def installed(self, packages: str) -> None:
        """Save the list of packages after an installation, which `has` compares later."""
        (self._copy / "left").write_text(packages, encoding="utf-8")

    def take(self, package: str) -> None:
        """Back up the environment before `NAME==VERSION` is replaced, or raise `DiskError`."""
        partial = self._venv / f"{_OWN}before.new"
        try:
            for old in (partial, self._copy):
                shutil.rmtree(old, ignore_errors=True)
            shutil.copytree(
                self._venv,
                partial / "files",
                symlinks=True,
                ignore=lambda _, names: [name for name in names if name.startswith(_OWN)],
                copy_function=_link,
            )
            (partial / "package").write_text(package, encoding="utf-8")
            partial.rename(self._copy)
        except OSError as error:  # also shutil.Error
            reason = error.strerror or str(error)[:200]
            raise DiskError(
                f"{self._venv} cannot be copied before the installation ({reason})",
                hint=WRITABLE_HINT,
            ) from error

    def restore(self) -> None:
        """Restore the virtual environment from the backup; an interrupted call can be repeated."""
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
