"""Kept releases stay as they were."""

import pytest

from tests.releases.keep import checksums
from tests.support.releases import DIRECTORY, RELEASES


@pytest.mark.parametrize("kept", RELEASES, ids=lambda path: path.name)
def test_no_file_of_a_kept_release_has_changed(kept):
    assert (kept / "SHA256SUMS").read_text() == checksums(kept)


def test_only_the_last_release_has_its_wheel_and_surface():
    for pattern in ("*/*.whl", "*/surface.json"):
        assert [path.parent for path in DIRECTORY.glob(pattern)] == RELEASES[-1:]
