"""Installs a package into a virtual environment, and reads its installed version.

Before pip runs, the environment is copied, and a marker file contains the previous version. If pip
fails, or the file is found later, the copy is restored before any version is reported. So a partly
installed version never counts. A rollback restores such a copy, too: with it, all dependencies
come back as they were.

Before an upgrade, pip collects the wheels of the version and of all that it needs in a directory of
the environment. The installation then needs no index.
"""

from __future__ import annotations

import asyncio
import logging
import shlex
import shutil
from collections.abc import Mapping
from pathlib import Path
from zipfile import ZipFile

from packaging.utils import canonicalize_version

from peerupgrade.adapters.replacing import replace_text
from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS, Ran
from peerupgrade.agent.steps import check_options
from peerupgrade.agent.steps.environment_copy import EnvironmentCopy
from peerupgrade.agent.steps.packages import installed_packages, package_version, packages_of
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError, DiskError, ProgramError
from peerupgrade.runtime.program.turn_callbacks import TurnContext

log = logging.getLogger("peerupgrade")

_MARKER = ".peerupgrade-installs"
_WHEELS = ".peerupgrade-wheels"  # has a directory for each prepared version
_NO_WHEEL = "invalid command 'bdist_wheel'"  # the environment lacks the package wheel
_END_OF_BUILD = "[end of output]"


class Pip:
    """Upgrade steps that install a Python package into a virtual environment with pip.

    The options are `package` and the directory `venv`. Wrong ones raise `ConfigError`.
    """

    def __init__(self, options: Mapping[str, str]) -> None:
        check_options("pip", options, ("package", "venv"))
        self._package = options["package"]
        self._venv = Path(options["venv"]).absolute()
        self._marker = self._venv / _MARKER
        self._wheels = self._venv / _WHEELS
        self._copy = EnvironmentCopy(self._venv)
        self._pip = asyncio.Lock()  # one pip at a time

    async def installed(self) -> str:
        """Undo an interrupted installation, and return the version or raise `ConfigError`."""
        await self._restore()
        if self._marker.exists():
            return bounded.file_text(self._marker)
        version = self._version()
        if version is None:
            raise ConfigError(
                f"package {self._package!r} is not installed in {self._venv}",
                hint=f"install it: python3 -m venv {self._venv} && {self._venv}/bin/pip install"
                f" {self._package}==VERSION",
            )
        return version

    async def prepare(self, context: TurnContext) -> str:
        """Download or build wheels of the new version and its dependencies, but install nothing.

        Return a status message for operators.

        Raises:
            ProgramError: pip cannot get the version.
            DiskError: The disk has no room to install it.
        """
        kept, wheels = (context.before, context.version), self._wheels / context.version
        for other in self._wheels.glob("*"):
            if other.name not in kept:
                shutil.rmtree(other)
        partial = self._wheels / "partial"  # removed by the next preparation if it is interrupted
        wanted = f"{self._package}=={context.version}"
        ran = await self._call("wheel", "--wheel-dir", str(partial), wanted)
        if _NO_WHEEL in ran.output:  # older releases of pip can install it all the same
            ran = await self._call("download", "--dest", str(partial), wanted)
        if ran.status != 0 and self._copy.has(wanted):
            return f"{wanted} is ready in a backup of {self._venv}"  # a rollback needs no index
        if ran.status != 0:
            raise ProgramError(f"pip cannot get {wanted}", hint=_cause(ran))
        _check_room(partial)
        # Earlier wheels stay until now, because a rollback needs them if the index is gone.
        shutil.rmtree(wheels, ignore_errors=True)
        partial.rename(wheels)
        return f"{wanted} is ready, with {len(list(wheels.iterdir())) - 1} other packages"

    async def install(self, context: TurnContext) -> str:
        """Install the requested version of the package, and undo the installation if it fails.

        The environment is backed up before each installation. If a backup has the requested
        version, as in a rollback, it is restored. Otherwise pip installs the wheels that `prepare`
        has downloaded, or uses its index if there are none. Return a status message for operators.

        Raises:
            ProgramError: pip cannot be run, or failed.
            DiskError: The environment cannot be backed up.
        """
        await self._restore()
        wanted = f"{self._package}=={context.version}"
        async with self._pip:
            if self._copy.has(wanted):
                _write(self._marker, context.version)
                await asyncio.to_thread(self._copy.restore, wanted)
                self._marker.unlink()
                if self._has(context.version):  # a stored backup may be labelled wrongly
                    return f"{wanted} in {self._venv}, as it was before"
            repairs = self._marker.exists()  # a partial install that no backup has undone
            if not repairs and self._has(context.version):
                # A repeated step must not replace the backup, which a rollback still needs. pip has
                # nothing to replace either, and at most adds a missing dependency.
                await self._run(context.version, afterwards="that version is still installed")
                return f"{wanted} in {self._venv}"
            # The node still names its earlier release after an install that it could not verify.
            is_as_named = repairs or self._has(context.before)
            before = context.before if is_as_named else self._version() or context.before
            # A failed installation is undone from this copy, which needs no package index.
            # mutant: pip copy
            await asyncio.to_thread(self._copy.take, f"{self._package}=={before}")
            # If the agent dies while pip runs, the marker shows that the installation is partial.
            _write(self._marker, before)  # mutant: pip marker
        try:
            async with self._pip:
                if repairs:
                    self._remove_unfinished_metadata()
                await self._run(context.version, *(["--force-reinstall"] if repairs else []))
                self._copy.installed(self._packages())
                self._marker.unlink()
        except ConfigError:
            await self._restore()
            raise
        return f"{wanted} in {self._venv}"

    async def is_done(self, context: TurnContext) -> bool:
        """After an interruption of the install step, return True if the new version is installed.

        If pip itself did not finish, the previous version is restored, and the result is False.
        """
        await self._restore()
        return not self._marker.exists() and self._has(context.version)

    async def _restore(self) -> None:
        """Restore the package's previous version if pip has ended without finishing."""
        if not self._marker.exists() or self._pip.locked():
            return
        async with self._pip:
            previous = bounded.file_text(self._marker)
            if self._copy.has(f"{self._package}=={previous}"):
                log.warning("pip did not finish in %s: %s is restored", self._venv, previous)
                await asyncio.to_thread(self._copy.restore, f"{self._package}=={previous}")
                self._marker.unlink()

    async def _run(
        self, version: str, *options: str, afterwards: str = "the previous version is restored"
    ) -> None:
        wanted, wheels = f"{self._package}=={version}", self._wheels / version
        prepared = ("--no-index", "--find-links", str(wheels)) if wheels.is_dir() else ()
        ran = await self._call("install", *prepared, *options, wanted)
        if ran.status != 0:
            raise ProgramError(
                f"pip install {wanted} failed with status {ran.status} in {self._venv}",
                hint=f"{_cause(ran)}; {afterwards}",
            )

    async def _call(self, *arguments: str) -> Ran:
        argv = [str(self._venv / "bin" / "python"), "-m", "pip", "--no-input"]
        argv += ["--disable-pip-version-check", *arguments]
        return await STEP_PROGRAMS.run("pip", shlex.join(argv), timeout_s=None, variables={})

    def _has(self, version: str) -> bool:
        installed = self._version()
        return installed is not None and canonicalize_version(installed) == canonicalize_version(
            version
        )

    def _version(self) -> str | None:
        return package_version(self._package, packages_of(self._venv))

    def _remove_unfinished_metadata(self) -> None:
        """Remove what a killed pip has left without `RECORD`, because pip refuses to replace it."""
        for directory in packages_of(self._venv):
            for metadata in Path(directory).glob("*.dist-info"):
                installer = metadata / "INSTALLER"  # other installers may omit RECORD on purpose
                is_foreign = installer.exists() and bounded.file_text(installer).strip() != "pip"
                if not (is_foreign or (metadata / "RECORD").exists()):
                    shutil.rmtree(metadata)

    def _packages(self) -> str:
        """Return the environment's packages as sorted lines of the form `NAME==VERSION`."""
        packages = installed_packages(packages_of(self._venv))
        return "\n".join(sorted(f"{package.name}=={package.version}" for package in packages))


def _cause(ran: Ran) -> str:
    """Return the line of pip's output that explains why pip, or a build in it, has failed."""
    printed, _, _ = ran.output.partition(_END_OF_BUILD)
    lines = [line.strip() for line in printed.splitlines() if line.strip()]
    return lines[-1] if lines else "it printed nothing"


def _check_room(wheels: Path) -> None:
    """Raise `DiskError` if the disk has no room to unpack the wheels in a directory."""
    needed = 0
    for wheel in wheels.glob("*.whl"):
        with ZipFile(wheel) as archive:
            needed += sum(entry.file_size for entry in archive.infolist())
    free = shutil.disk_usage(wheels).free
    if free < needed:
        raise DiskError(
            f"the disk of {wheels.parents[1]} has {free / 1e6:.0f} MB free, and the new version"
            f" needs {needed / 1e6:.0f} MB",
            hint="free disk space, then retry",
        )


def _write(path: Path, text: str) -> None:
    """Write a text file atomically and durably, because the power may fail while pip runs."""
    replace_text(path, text, durable=True)  # mutant: sync marker
