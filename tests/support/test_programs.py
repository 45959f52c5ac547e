"""Programs from conda-forge; a script takes the place of micromamba."""

import pytest

from tests.support import programs

FETCHES = 'echo "$*" >>"$0.calls"; /bin/mkdir -p "$8/bin"; : >"$8/bin/helm"'


@pytest.fixture
def micromamba(tmp_path, monkeypatch):
    monkeypatch.setattr(programs, "DIRECTORY", tmp_path / "programs")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("TESTS_REQUIRE_PROGRAMS", raising=False)

    def write(script):
        (tmp_path / "micromamba").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "micromamba").chmod(0o755)

    return write


def test_without_micromamba_a_test_is_skipped_unless_programs_are_required(micromamba, monkeypatch):
    outcomes = (pytest.skip.Exception, pytest.fail.Exception)
    for required, expected in zip(("", "1"), outcomes, strict=True):
        monkeypatch.setenv("TESTS_REQUIRE_PROGRAMS", required)
        with pytest.raises(outcomes, match="needs kubernetes-helm=") as ended:
            programs.program("helm")
        assert ended.type is expected


def test_a_program_is_fetched_until_that_has_succeeded_once(micromamba, tmp_path):
    micromamba(f"{FETCHES}; echo no space left; exit 1")
    with pytest.raises(pytest.fail.Exception, match="no space left"):
        programs.program("helm")
    micromamba(FETCHES)
    assert programs.program("helm").exists()
    assert programs.program("helm").exists()
    assert len((tmp_path / "micromamba.calls").read_text().splitlines()) == 2
