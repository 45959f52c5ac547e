"""This release reads what each kept one has written, and the last one reads what this one writes.

That covers the store, packets and files.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.releases.written import written
from tests.support.formats import READERS, read_all
from tests.support.releases import RELEASES, last_wheel, unpack

WITH_FORMATS = [path for path in RELEASES if (path / "formats.json").exists()]
# The owners of ended holds, which 0.6.0 remembers for a day. This release has no use for them.
DROPPED = ".hold_list.ended"


def missing(before, now, path=""):
    """List what an older release has read and is not the same now; new fields do not matter."""
    if isinstance(before, dict) and isinstance(now, dict):
        return [
            one
            for name, value in before.items()
            if not f"{path}.{name}".endswith(DROPPED)
            for one in missing(value, now.get(name, "nothing"), f"{path}.{name}")
        ]
    if isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        return [
            one
            for number, pair in enumerate(zip(before, now, strict=True))
            for one in missing(*pair, f"{path}[{number}]")
        ]
    return [] if before == now else [f"{path} is {now!r}, not {before!r}"]


def test_there_is_an_example_of_everything():
    assert written().keys() == READERS.keys()


@pytest.mark.parametrize("release", WITH_FORMATS, ids=lambda path: path.name)
def test_this_release_reads_what_an_older_one_wrote(release):
    kept = json.loads((release / "formats.json").read_text())
    kept.pop("plain frame", None)  # it was never stored, and every node refuses it now
    now = read_all({name: one["written"] for name, one in kept.items()})
    assert missing({name: one["read"] for name, one in kept.items()}, now) == []


def test_an_older_release_reads_what_this_one_writes(tmp_path):
    path = os.pathsep.join((str(unpack(last_wheel(), tmp_path)), str(Path.cwd())))
    now = written()
    read = subprocess.run(
        [sys.executable, "-P", "-m", "tests.support.formats"],
        input=json.dumps(now),
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert read.returncode == 0, read.stderr
    assert missing(json.loads(read.stdout), read_all(now)) == []


def test_differences_are_found():
    before = {"a": [{"b": 1}], "c": 2}
    assert missing(before, {"a": [{"b": 1, "new": 3}], "c": 2, "new": 4}) == []
    assert missing(before, {"a": [{"b": 5}]}) == [".a[0].b is 5, not 1", ".c is 'nothing', not 2"]
