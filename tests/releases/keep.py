"""Keeps a commit as a release, for the tests of later ones: `scripts/release [COMMIT]`.

It keeps the wheel, its public surface, one of everything that it writes, and what it has stored.
Only the last release must work beside a later one, so the release before loses its wheel and its
surface. Stored data must open for ever, so all samples stay.
"""

import asyncio
import hashlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.releases.samples import KINDS, make_samples
from tests.releases.stored import ROOT, stored_by
from tests.support.postgres import IS_INSTALLED
from tests.support.releases import DIRECTORY, RELEASES, unpack


def main(commit="HEAD"):
    if not IS_INSTALLED:
        return "the samples of databases need PostgreSQL: apt install postgresql"
    with tempfile.TemporaryDirectory() as home:
        source, packages = Path(home) / "source", Path(home) / "packages"
        source.mkdir()
        archive = subprocess.run(["git", "archive", commit], stdout=subprocess.PIPE, check=True)
        subprocess.run(["tar", "x", "-C", str(source)], input=archive.stdout, check=True)
        build = ("-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", home, str(source))
        subprocess.run([sys.executable, *build], check=True)
        (wheel,) = Path(home).glob("*.whl")
        kept = DIRECTORY / wheel.name.split("-")[1]
        if kept.exists():
            return f"{kept} exists: a release never changes, so set the next version"
        unpack(wheel, packages)
        path = os.pathsep.join((str(packages), str(ROOT)))
        files = {wheel.name: wheel.read_bytes()}
        for name, module in (("surface", "surface"), ("formats", "written")):
            files[f"{name}.json"] = subprocess.run(
                [sys.executable, "-P", "-m", f"tests.releases.{module}"],
                env={**os.environ, "PYTHONPATH": path},
                stdout=subprocess.PIPE,
                check=True,
            ).stdout
        stored = asyncio.run(stored_by(packages))
        files["stored.json"] = json.dumps(stored, indent=1).encode()
        files |= {f"{kind}.json.gz": make_samples(packages, kind) for kind in KINDS}
    kept.mkdir()
    for name, data in files.items():
        (kept / name).write_bytes(data)
    (kept / "SHA256SUMS").write_text(checksums(kept))
    retire(RELEASES[-1])
    print(f"kept in {kept}")
    return 0


def retire(directory):
    """Delete the files of a kept release that only the last one needs."""
    for path in (*directory.glob("*.whl"), directory / "surface.json"):
        path.unlink()
    (directory / "SHA256SUMS").write_text(checksums(directory))


def checksums(directory):
    """Return the checksums of all other files in a directory, as sha256sum prints them."""
    return "".join(
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(directory.iterdir())
        if path.name != "SHA256SUMS"
    )


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
