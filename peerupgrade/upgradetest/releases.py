"""Copies a release from git or from a directory, so that no command runs in the original."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from peerupgrade.errors import ConfigError

DEPENDENCIES = (".venv", "venv", "node_modules")
_NOT_COPIED = (".git", "__pycache__", *DEPENDENCIES)
_SQLITE = b"SQLite format 3\0"


def _git(*words: str, index: Path | None = None) -> str | None:
    """Return what a command of git prints; None if it fails, or if there is no git."""
    variables = {**os.environ, **({"GIT_INDEX_FILE": str(index)} if index else {})}
    with suppress(OSError, subprocess.CalledProcessError):
        done = subprocess.run(["git", *words], env=variables, capture_output=True, check=True)
        return os.fsdecode(done.stdout).removesuffix("\n")
    return None


def is_in_repository() -> bool:
    """Return True if git tracks files in this directory."""
    return bool(_git("ls-files"))


def copy_release(source: str, target: Path, *, links_dependencies: bool) -> Path:
    """Copy a revision, a directory or, for "", the working tree. Return where its commands run.

    Raises:
        ConfigError: There is no such release, or it cannot be copied.
    """
    commit = source and _git("rev-parse", "--verify", "--end-of-options", f"{source}^{{commit}}")
    origin = Path() if commit else Path(source)
    try:
        if commit or (not source and is_in_repository()):
            directory = _copy_repository(commit or "", target)
        elif origin.is_dir():
            directory = _copy_directory(origin, target)
        else:
            raise ConfigError(
                f"{source} is neither a revision of this repository nor a directory",
                hint="a pipeline often clones only one commit: fetch the branch, and name it as in"
                " origin/main",
            )
    except OSError as error:
        raise ConfigError(f"{source or 'the working tree'} cannot be copied: {error}") from None
    if not directory.is_dir():
        raise ConfigError(f"{source} lacks this directory", hint="run the command further up")
    for name in DEPENDENCIES if links_dependencies else ():
        if (origin / name).is_dir() and not os.path.lexists(directory / name):
            (directory / name).symlink_to((origin / name).resolve())
    return directory


def _copy_repository(commit: str, target: Path) -> Path:
    top = Path(_git("rev-parse", "--show-toplevel") or "")
    if commit:
        _check_out(top, commit, target)
    else:
        names = _git("-C", str(top), "ls-files", "-z", "--cached", "--others", "--exclude-standard")
        for name in map(Path, set((names or "").split("\0")) - {""}):
            file = top / name
            if os.path.lexists(file) and set(name.parts).isdisjoint(_NOT_COPIED):
                (target / name).parent.mkdir(parents=True, exist_ok=True)
                if file.is_symlink() or file.is_file():
                    shutil.copy2(file, target / name, follow_symlinks=False)
                else:  # a submodule
                    _copy_directory(file, target / name)
    return target / (_git("rev-parse", "--show-prefix") or "")


def _check_out(top: Path, commit: str, target: Path) -> None:
    """Write a commit's files. `git worktree` would leave a trace, and `git archive` omit some."""
    index = target.with_name(f"{target.name}.index")
    for words in (("read-tree", commit), ("checkout-index", "--all", f"--prefix={target}/")):
        if _git("-C", str(top), *words, index=index) is None:
            raise OSError(f"git {words[0]} has failed for {commit} in {top}")
    index.unlink()
    for entry in (_git("-C", str(top), "ls-tree", "-rz", commit) or "").split("\0"):
        about, _, name = entry.partition("\t")
        if " commit " in about and (top / name / ".git").exists():
            _check_out(top / name, about.split()[-1], target / name)


def _copy_directory(origin: Path, target: Path) -> Path:
    def ignored(directory: str, names: list[str]) -> list[str]:
        paths = (Path(directory, name) for name in names)
        return [
            path.name
            for path in paths
            if path.name in _NOT_COPIED
            or path.is_socket()
            or path.is_fifo()
            or path.resolve() == target.parent
        ]

    shutil.copytree(origin, target, symlinks=True, ignore=ignored)
    return target


def private_databases(directory: Path, since_s: float) -> Iterator[Path]:
    """Yield the SQLite files that a release has written in its own copy, unseen by the other."""
    for parent, directories, names in os.walk(directory):
        directories[:] = set(directories) - set(_NOT_COPIED)
        for file in (Path(parent, name) for name in names if not name.startswith(".coverage")):
            with suppress(OSError):
                if file.is_file() and not file.is_symlink() and file.stat().st_mtime > since_s:
                    with file.open("rb") as opened:
                        is_database = opened.read(len(_SQLITE)) == _SQLITE
                    if is_database:
                        yield file.relative_to(directory)
