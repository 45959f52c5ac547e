"""The coverage of the core can neither fall, nor leave its floor behind."""

import json

import pytest

from tests.support import coverage_floors


@pytest.mark.parametrize(
    ("covered", "advice"), [(949, "add tests"), (950, ""), (969, ""), (975, "floor to 97")]
)
def test_a_figure_must_stay_close_above_its_floor(tmp_path, monkeypatch, capsys, covered, advice):
    files = {
        f"peerupgrade/core/{name}": {"summary": {"covered_branches": taken, "num_branches": 500}}
        for name, taken in (("data/a.py", 500), ("data/b.py", covered - 500), ("node.py", 0))
    }
    (tmp_path / "report").write_text(json.dumps({"files": files}))
    monkeypatch.setattr(coverage_floors, "FLOORS", {"core/data/": 95})
    assert coverage_floors.main(tmp_path / "report") == bool(advice)
    assert advice in capsys.readouterr().out
