"""Lets the pip step of a release leave a virtual environment in one state.

It runs like `fill_states`, but does not use the store. A sample has only the packages and the files
of the step. The rest of a virtual environment belongs to one machine, so `complete` adds it again.
`test_environments.py` opens the samples.
"""

import asyncio
import importlib.util
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import venv
import zipfile
from pathlib import Path

from peerupgrade.agent.steps.pip import Pip
from peerupgrade.runtime.program.turn_callbacks import TurnContext

PACKAGES = "packages"  # in a sample, the name of the directory site-packages
# This kills the step and pip as soon as pip opens a certain file to write it.
KILLER = """
import os, sys

def kill(event, arguments):
    if event == "open" and {file!r} in str(arguments[0]) and arguments[2] & os.O_CREAT:
        os.kill({step}, 9)
        os.kill(os.getpid(), 9)

sys.addaudithook(kill)
"""


def offer_releases(directory):
    """Write wheels of the package `shop`. Return the variables with which pip finds only those."""
    directory.mkdir()
    for version in ("1.0", "2.0"):
        info = f"shop-{version}.dist-info"
        files = {
            "shop/__init__.py": f"early = {version!r}\nfrom shop.late import late\n",
            "shop/late.py": f"late = {version!r}\n",
            f"{info}/METADATA": f"Metadata-Version: 2.1\nName: shop\nVersion: {version}\n",
            f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        }
        files[f"{info}/RECORD"] = "".join(f"{name},,\n" for name in (*files, f"{info}/RECORD"))
        with zipfile.ZipFile(directory / f"shop-{version}-py3-none-any.whl", "w") as wheel:
            for name, text in files.items():
                wheel.writestr(name, text)
    # The environments borrow this pip, because one of their own would take long to install.
    (directory / "pip").symlink_to(Path(importlib.util.find_spec("pip").origin).parent)
    return {
        "PYTHONPATH": str(directory),
        "PIP_FIND_LINKS": str(directory),
        "PIP_NO_INDEX": "1",
        "PIP_NO_COMPILE": "0",  # pip reads the value of a negative option the other way round
    }


def _site_packages(environment):
    return Path(sysconfig.get_path("purelib", "venv", {"base": str(environment)}))


def complete(directory):
    """Turn the files of a sample into a virtual environment, also in the backup of the step."""
    for packages in list(directory.rglob(PACKAGES)):
        venv.create(packages.parent, symlinks=True)
        packages.replace(_site_packages(packages.parent))


def _reduce(directory):
    """Do the opposite of `complete`."""
    for configuration in list(directory.rglob("pyvenv.cfg")):
        environment = configuration.parent
        _site_packages(environment).rename(environment / PACKAGES)
        configuration.unlink()
        (environment / "lib64").unlink(missing_ok=True)
        for name in ("bin", "lib"):
            shutil.rmtree(environment / name)
    for compiled in list(directory.rglob("__pycache__")):
        shutil.rmtree(compiled)


def _install(environment):
    context = TurnContext("install", "2.0", "1.0", 1)
    asyncio.run(Pip({"package": "shop", "venv": str(environment)}).install(context))


def installed(environment):
    """The step has installed 2.0 over 1.0."""
    _install(environment)


def repeated(environment):
    """The step has done that twice, as after a retry."""
    _install(environment)
    _install(environment)


def _interrupt(environment, file):
    if not (child := os.fork()):
        hook = Path(os.environ["PYTHONPATH"]) / "sitecustomize.py"
        hook.write_text(KILLER.format(file=file, step=os.getpid()))
        _install(environment)
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGKILL


def interrupted(environment):
    """The step was killed when pip had written one of the two modules of 2.0."""
    _interrupt(environment, "shop/late.py")


def almost_installed(environment):
    """The step was killed when pip had unpacked all files of 2.0, but had not finished."""
    _interrupt(environment, "dist-info/INSTALLER")


def without_record(environment):
    """The step was killed when the metadata of 2.0 still lacked its list of files."""
    _interrupt(environment, "dist-info/WHEEL")


STATES = {
    leave.__name__: leave
    for leave in (installed, repeated, interrupted, almost_installed, without_record)
}


def main(name, _store, directory):
    environment = Path(directory)
    venv.create(environment, symlinks=True)
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(offer_releases(Path(home) / "index"), TMPDIR=home)
        pip = [environment / "bin/python", "-m", "pip"]
        subprocess.run([*pip, "install", "shop==1.0"], check=True)
        STATES[name](environment)
    _reduce(environment)


if __name__ == "__main__":
    if len(sys.argv) == 1:
        print(*STATES)
    else:
        main(*sys.argv[1:])
