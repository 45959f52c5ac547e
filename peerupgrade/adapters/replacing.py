"""Replaces a file by a new one that the same users can read and write.

A file is changed atomically by writing a draft and renaming it. But the draft belongs to whoever
writes it, so a single command of root would lock a service out of its own file.
"""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path


def copy_access(original: Path, draft_fd: int) -> None:
    """Give a draft the owner, group, mode and extended attributes of the file that it replaces.

    Nothing happens unless `original` is a regular file.

    Raises:
        OSError: This user cannot give the draft to the owner, or to a group that has access.
    """
    try:
        wanted = original.lstat()
    except FileNotFoundError:
        return
    if not stat.S_ISREG(wanted.st_mode):
        return
    draft = os.fstat(draft_fd)
    if (draft.st_uid, draft.st_gid) != (wanted.st_uid, wanted.st_gid):
        try:
            os.fchown(draft_fd, wanted.st_uid, wanted.st_gid)
        except OSError:
            # After `chown USER FILE`, the group is still root's, which that user cannot assign.
            if draft.st_uid != wanted.st_uid or wanted.st_mode & stat.S_IRWXG:
                raise
    if sys.platform == "linux":  # ACLs and the labels of SELinux are extended attributes
        with suppress(OSError):  # the file system may have none
            for name in os.listxattr(original):
                with suppress(PermissionError):
                    os.setxattr(draft_fd, name, os.getxattr(original, name))
    if os.fstat(draft_fd).st_mode != wanted.st_mode:
        os.fchmod(draft_fd, stat.S_IMODE(wanted.st_mode))


def open_draft(path: Path, mode: int, flags: int = 0) -> tuple[int, Path]:
    """Create the draft of one of a node's own files, and return its descriptor and its path.

    Only one process may write the file at a time. `mode` applies if the file does not exist yet,
    and `flags` are added to those for `os.open`.
    """
    draft = path.with_suffix(".new")
    draft.unlink(missing_ok=True)  # a crash may have left one, also of another user
    fd = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL | flags, mode)
    with suppress(OSError):  # a node must be able to save, even if it cannot give files away
        copy_access(path, fd)
    return fd, draft


def replace_text(path: Path, text: str, *, mode: int = 0o666, durable: bool = False) -> None:
    """Replace one of a node's own text files atomically; see `open_draft`.

    With `durable`, the text is on the disk before the file is replaced.
    """
    fd, draft = open_draft(path, mode)
    with os.fdopen(fd, "w", encoding="utf-8") as file:
        file.write(text)
        if durable:
            file.flush()
            # Otherwise a crash just after the rename could leave an empty file.
            os.fsync(fd)  # mutant: sync text
    draft.replace(path)
