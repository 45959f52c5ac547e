"""The share of the core's branches that `tests/core` must take; `scripts/coverage` checks it.

The simulator and the tests with processes reach more. But they notice a broken rule only by chance,
and do not say which one it is.
"""

import json
import sys
from pathlib import Path

# In percent. Never lower one: write the missing test, or delete a branch that nothing can reach.
FLOORS = {
    "core/": 84,
    "core/assessment/": 100,
    "core/data/": 100,
    "core/raising/": 100,
    "core/rollout/": 98,
}
_SLACK = 2  # so many points above its floor, a figure could fall unnoticed


def percent(report, folder):
    """Return the share of a folder's branches that are covered in a JSON report of coverage.py."""
    files = report["files"]
    counts = [files[name]["summary"] for name in files if name.startswith(f"peerupgrade/{folder}")]
    covered = sum(count["covered_branches"] for count in counts)
    return 100 * covered / sum(count["num_branches"] for count in counts)


def complaint(measured, floor):
    """Say what must be done about a figure, or return "" if nothing must."""
    if measured < floor:
        return "add tests; scripts/coverage --cov-report=term-missing lists the missing branches"
    if measured >= floor + _SLACK:
        return f"raise the floor to {int(measured)} in tests/support/coverage_floors.py"
    return ""


def main(path):
    report, status = json.loads(Path(path).read_text()), 0
    for folder, floor in FLOORS.items():
        measured = percent(report, folder)
        print(f"{folder:18}{measured:5.1f} % of the branches, with a floor of {floor}")
        if advice := complaint(measured, floor):
            print(f"    FAILED: {advice}")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
