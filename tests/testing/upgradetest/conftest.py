import tempfile

import pytest


@pytest.fixture(autouse=True)
def _remove_kept_logs(monkeypatch):
    with tempfile.TemporaryDirectory() as directory:
        monkeypatch.setenv("TMPDIR", directory)
        yield
