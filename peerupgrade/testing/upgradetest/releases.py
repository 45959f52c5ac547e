"""Copies a release from git or from a directory, so that no command runs in the original."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from peerupgrade.errors import ConfigError

_NOT_COPIED = (".git", "__pycache__", ".venv", "venv", "node_modules")


@dataclass(frozen=True)
class Release:
    """The copy of a release.

    Attributes:
        origin, top: The repository or directory that it was taken from, and its copy.
        directory: Where its commands run.
    """

    origin: Path
    top: Path
    directory: Path

    def relocated(self, text: str) -> str:
        """Let the paths in a text lead to the copy, except those into a virtual environment."""
        pattern = rf"(?<![\w/.-]){re.escape(str(self.origin))}(?![^/:'\"\n])(?!/\.?venv/)"
        return re.sub(pattern, lambda _: str(self.top), text)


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


def copy_release(source: str, target: Path) -> Release:
    """Copy a revision, a directory or, for "", the working tree, or raise `ConfigError`."""
    commit = source and _git("rev-parse", "--verify", "--end-of-options", f"{source}^{{commit}}")
    origin = Path(source)
    try:
        if commit or (not source and is_in_repository()):
            origin = Path(_git("rev-parse", "--show-toplevel") or "")
            directory = _copy_repository(origin, commit or "", target)
        elif origin.is_dir():
            directory = _copy_directory(origin, target)
        else:
            raise ConfigError(
                f"{source} is neither a revision of this repository nor a directory",
                hint="`git branch --all` lists the branches. If a pipeline has cloned only one"
                " commit, fetch the branch, and name it as in origin/main",
            )
    except OSError as error:
        raise ConfigError(f"{source or 'the working tree'} cannot be copied: {error}") from None
    if not directory.is_dir():
        raise ConfigError(f"{source} lacks this directory", hint="run the command further up")
    return Release(origin.resolve(), target, directory)


def _copy_repository(top: Path, commit: str, target: Path) -> Path:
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
    if head := commit or _git("rev-parse", "--verify", "HEAD"):
        _add_history(head, target / ".git")
    return target / (_git("rev-parse", "--show-prefix") or "")


def _add_history(commit: str, own: Path) -> None:
    """Make the copy a repository, for builds that take their version from git.

    It reads the original's objects. `git clone --shared` cannot do that for a shallow clone.
    """
    original = Path(_git("rev-parse", "--git-common-dir") or "").resolve()
    tags = _git("for-each-ref", "--format=%(objectname) %(refname)", "refs/tags")
    sha256 = "[core]\nrepositoryformatversion = 1\n[extensions]\nobjectformat = sha256"
    files = {
        "HEAD": commit,
        "config": sha256 if len(commit) == 64 else "",
        "objects/info/alternates": original / "objects",
        "packed-refs": tags,
    }
    for directory in ("objects/info", "refs"):
        (own / directory).mkdir(parents=True)
    for name, text in files.items():
        (own / name).write_bytes(os.fsencode(f"{text}\n" if text else ""))
    with suppress(FileNotFoundError):
        shutil.copy(original / "shallow", own)
    _git(f"--git-dir={own}", f"--work-tree={own.parent}", "read-tree", commit, index=own / "index")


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


def files_in(directory: Path) -> Iterator[Path]:
    """Yield the relative paths of a directory's files, without installed packages."""
    for parent, directories, names in os.walk(directory):
        directories[:] = sorted(set(directories) - set(_NOT_COPIED))
        relative = Path(parent).relative_to(directory)
        yield from (relative / name for name in sorted(names))
