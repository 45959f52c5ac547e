"""A run under every kind of fault.

How much happens in a run depends on the machine, so only `scripts/chaos` fails if a fault is
missing. Environment: CHAOS_SECONDS (default 30), CHAOS_SEED (default random), CHAOS_KEEP (a
directory for what the run leaves).
"""

import faulthandler
import os
import secrets
from pathlib import Path

import pytest

from tests.chaos.report import show
from tests.chaos.run import Run

_SECONDS = float(os.environ.get("CHAOS_SECONDS", "30"))
_ENDS_WITHIN_S = 180.0


@pytest.mark.trial
@pytest.mark.asyncio
async def test_upgrades_complete_under_every_fault_without_lost_data(tmp_path):
    seed = os.environ.get("CHAOS_SEED") or secrets.token_hex(4)
    directory = Path(os.environ.get("CHAOS_KEEP", tmp_path))
    # It may take longer than the limit for other tests.
    faulthandler.dump_traceback_later(_SECONDS + _ENDS_WITHIN_S, exit=True)
    print(f"seed {seed}, in {directory}")
    run = Run(directory, seed)
    verdict = await run.go(_SECONDS)
    show(verdict, run)
    assert verdict.violations == []
    assert verdict.values_lost == 0
    assert verdict.counts["upgrades completed"] > 0
