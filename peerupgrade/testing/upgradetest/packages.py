"""Gives the copy of a release its own environments, with the packages that the caller has.

Theory of operation: a link to the caller's environment would be wrong in both directions. Its
editable packages and workspaces lead back to the working tree, so the old release would run new
code. And whatever a command installs would land in the caller's environment.

Each release therefore gets a *layer* over each Python environment: a new virtual environment that
reads the caller's packages, receives all installations, and has its editable packages in the copy.
Node.js has no such search path, and follows links before it looks for a package. So `node_modules`
is copied, after which the links to its workspaces stay within the copy.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote

from peerupgrade.base.reading import bounded
from peerupgrade.testing.upgradetest.differences import (
    OF_NODE,
    OF_PYTHON,
    changed_files,
    changes_dependencies,
)
from peerupgrade.testing.upgradetest.environment import binaries, joined
from peerupgrade.testing.upgradetest.releases import Release, files_in

# The application's Python runs this, and may be much older than ours.
_CREATE = """
import json, site, sys, sysconfig, venv
venv.create(sys.argv[1], symlinks=True)
sites = site.getsitepackages() + [site.getusersitepackages()]
print(json.dumps([sysconfig.get_path("scripts"), [one for one in sys.path if one in sites]]))
"""
_SHEBANG = re.compile(rb"#!.*python[\d.]*( .*)?\n|#!/bin/sh\n'''exec'.*\n' '''\n")
# Without it, an environment that lacks pip would leave installations to the next pip on the PATH.
_PIP = b"""
import glob, importlib.util, runpy, sys
if not importlib.util.find_spec("pip"):
    import ensurepip
    sys.path += glob.glob(ensurepip.__path__[0] + "/_bundled/pip-*.whl")
    sys.path += glob.glob("/usr/share/python-wheels/pip-*.whl")  # where Linux distributions put it
runpy.run_module("pip", run_name="__main__", alter_sys=True)
"""


class Packages:
    """The environments of one release.

    Attributes:
        variables: What makes a command use them, and the release's own code.
        of_caller: What makes a command use the layers in place of the caller's environments.
    """

    def __init__(self, release: Release, caller: Mapping[str, str], *, installs: bool) -> None:
        """Create the environments. A release that `installs` gets none inside its directory."""
        self._release, self._caller = release, caller
        self._layers: dict[Path, Path] = {}
        self._editable: list[str] = []
        self._built_from: list[Path] = []
        self._venv = self._modules = Path()
        directory = release.directory
        if not installs:
            self._borrow()
        self.of_caller = {"PATH": joined(os.pathsep, *self._path())}
        if active := caller.get("VIRTUAL_ENV"):
            self.of_caller["VIRTUAL_ENV"] = str(self._layers.get(Path(active, "bin").resolve(), ""))
        path = joined(os.pathsep, binaries(directory), self.of_caller["PATH"])
        self.variables = self.of_caller | {"PATH": path}
        self.variables |= {
            name: release.relocated(caller[name])
            for name in ("PYTHONPATH", "NODE_PATH")
            if name in caller
        }
        if installs:
            self.variables["VIRTUAL_ENV"] = str(directory / ".venv")
            return
        # This also reaches a Python that a command names by its full path.
        source = "" if (directory / "src/__init__.py").exists() else directory / "src"
        self.variables["PYTHONPATH"] = joined(
            os.pathsep, directory, source, self.variables.get("PYTHONPATH"), *self._editable
        )

    def _borrow(self) -> None:
        release = self._release
        own = release.directory.relative_to(release.top)
        for name in (own / ".venv", own / "venv"):
            original, copy = (release.origin / name).resolve(), release.top / name
            if not os.path.lexists(copy) and self._layer(original / "bin", copy):
                self._venv = original
        projects = {one.parent for one in files_in(release.top) if one.name == "package.json"}
        for name in sorted(project / "node_modules" for project in {own, *projects}):
            if (release.origin / name).is_dir() and not os.path.lexists(release.top / name):
                self._modules = release.origin
                shutil.copytree(
                    release.origin / name,
                    release.top / name,
                    symlinks=True,
                    ignore=shutil.ignore_patterns(".cache"),
                    copy_function=shutil.copy,
                )
                self._relink(name)

    def _relink(self, modules: Path) -> None:
        """Correct the links to packages that are absolute, or that lead out of the repository."""
        release, copy = self._release, self._release.top / modules
        for link in filter(Path.is_symlink, [*copy.glob("*"), *copy.glob("@*/*")]):
            target = (release.origin / link.relative_to(release.top)).resolve()
            link.unlink()
            link.symlink_to(release.relocated(str(target)))

    def _path(self) -> Iterator[Path]:
        """Yield the caller's PATH, with a layer before its first Python and each virtual one."""
        entries = self._caller["PATH"].split(os.pathsep)
        first = shutil.which("python3", path=self._caller["PATH"])
        for at, entry in enumerate(map(Path, entries)):
            is_python = str(entry / "python3") == first or os.access(
                entry.parent / "pyvenv.cfg", os.R_OK
            )
            target = Path(f"{self._release.top}-python-{at}")
            if is_python and (layer := self._layer(entry.resolve(), target)):
                yield layer / "bin"
            elif (own := Path(self._release.relocated(str(entry)))) != entry:
                yield own
            yield entry

    def _layer(self, programs: Path, target: Path) -> Path | None:
        """Return the layer over the Python in a directory; None if that Python does not run."""
        if programs not in self._layers:
            command = [programs / "python3", "-BEc", _CREATE, target]
            try:
                printed = subprocess.check_output(
                    list(map(str, command)), env=self._caller, stderr=subprocess.DEVNULL
                )
            except (OSError, subprocess.CalledProcessError):
                return None
            scripts, sites = json.loads(printed.splitlines()[-1])
            own = next(target.glob("lib/*/site-packages"))
            lines = [*sites, *(line for site in sites for line in self._hooks(Path(site), own))]
            (own / "~borrowed.pth").write_text("\n".join(lines), encoding="utf-8")  # read last
            _add_scripts(Path(scripts), target / "bin")
            if not (programs / "python").exists():  # it would hide a `python` later on the PATH
                (target / "bin/python").unlink()
            self._layers[programs] = target
        return self._layers[programs]

    def _hooks(self, site: Path, own: Path) -> Iterator[str]:
        """Point editable packages at the copy, and yield lines that run all other .pth files."""
        release = self._release
        for file in sorted([*site.glob("*.pth"), *site.glob("_*editable*.py")]):
            text = os.fsdecode(bounded.file_bytes(file))
            if (moved := release.relocated(text)) != text:
                (own / file.name).write_bytes(os.fsencode(moved))
                self._editable += [line for line in moved.splitlines() if line.startswith("/")]
            elif file.suffix == ".pth":
                yield f"import site; site.addpackage({str(site)!r}, {file.name!r}, None)"
        for file in site.glob("*.dist-info/direct_url.json"):
            about = json.loads(bounded.file_bytes(file))
            source = Path(release.relocated(unquote(about["url"]).removeprefix("file://")))
            if not about.get("dir_info", {}).get("editable") and source != release.directory:
                self._built_from.append(source)

    def unfit_for(self, new: Packages, *, syncs_python: bool) -> Iterator[str]:
        """Yield the changed files for which two releases cannot borrow the same packages."""
        old_top, release = self._release.top, new._release
        shares_python = self._venv == new._venv and not syncs_python
        shares_modules = self._modules == new._modules != Path()
        for name in changed_files(old_top, release.top):
            file = release.top / name
            is_manifest = (shares_python and OF_PYTHON.fullmatch(name)) or (
                shares_modules and OF_NODE.fullmatch(name)
            )
            is_ours = release.directory in file.parents or file.parent in release.directory.parents
            is_built = shares_python and any(map(file.is_relative_to, new._built_from))
            if is_built or (is_manifest and is_ours and changes_dependencies(old_top / name, file)):
                yield name


def _add_scripts(original: Path, own: Path) -> None:
    """Give a layer the programs of its original, and let the layer's Python run the scripts."""
    # A plain first line could not name a path that is long, or has a space. The form feed makes
    # the second line a command for the shell, and a comment for Python.
    start = f'#!/bin/sh\n\f#/ 2>/dev/null; exec {shlex.quote(str(own / "python3"))} "$0" "$@"\n'
    scripts, is_virtual = {}, (original.parent / "pyvenv.cfg").exists()
    for file in original.glob("*"):
        with suppress(OSError), file.open("rb") as opened:
            if found := _SHEBANG.match(head := opened.read(4096)):
                # Beside the system's Python, there may be scripts of other environments.
                if is_virtual or not file.is_symlink():
                    scripts[file.name] = head[found.end() :] + bounded.whole(opened)
            elif is_virtual:
                (own / file.name).symlink_to(file)
    for name, code in ({"pip": _PIP, "pip3": _PIP} | scripts).items():
        if not os.path.lexists(own / name):
            (own / name).write_bytes(os.fsencode(start) + code)
            (own / name).chmod(0o755)
