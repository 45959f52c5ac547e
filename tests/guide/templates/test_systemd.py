"""The units under a real systemd."""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from tests.support.service_trial import TRIAL

DEPLOY = Path(__file__).parents[3] / "peerupgrade" / "guide" / "templates"
BOOT = Path(__file__).with_name("boot")
NOT_POSSIBLE = 75  # of `boot`


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_the_unit_is_valid_and_hardened():
    unit = str(DEPLOY / "peerupgrade.service")
    command = ["systemd-analyze", "security", "--offline=yes", "--threshold=30", unit]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-200:]


@pytest.mark.trial
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a container")
@pytest.mark.skipif(shutil.which("systemd-nspawn") is None, reason="nspawn is not installed")
def test_the_units_run_a_program_and_upgrade_a_service(tmp_path):
    script = tmp_path / "trial"
    script.write_text(TRIAL)
    (tmp_path / "container").mkdir()
    clone = Path(__file__).parents[3]
    packages = Path(sysconfig.get_path("purelib")).relative_to(clone)
    command = [
        "unshare",
        "--mount",
        BOOT,
        tmp_path / "container",
        script,
        sys.base_prefix,
        packages,
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    if done.returncode == NOT_POSSIBLE:
        pytest.skip(f"no systemd can be started here: {done.stdout[-300:]}")
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-1000:]
