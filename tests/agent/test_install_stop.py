"""The signs by which an agent recognizes an install command that restarts it."""

import pytest

from peerupgrade.adapters.restart_requests import asks_for_restart, own_unit
from peerupgrade.agent.upgrading.install_stop import ends_by_killing, last_sleep


@pytest.mark.parametrize(
    ("command", "asks"),
    [
        ("systemctl restart agent", True),
        ("/usr/bin/perl /usr/bin/deb-systemd-invoke try-restart agent.service", True),
        ("supervisorctl restart anything", True),
        ("systemctl restart nginx", False),
        ("systemctl status agent", False),
        ("grep restart agent", False),
    ],
)
def test_only_a_restart_of_the_own_service_counts(command, asks):
    unit = own_unit("0::/user.slice/user@1000.service/app.slice/agent.service\n")
    assert asks_for_restart(command.split(), unit) is asks


@pytest.mark.parametrize(
    ("script", "sleep", "kills"),
    [
        ("make; kill -9 $(cat pid); sleep 20", "sleep 20", True),
        ("kill $OLD; sleep 20; make", "", False),
        ("sleep 1; make; sleep 1", "", False),
    ],
)
def test_the_end_of_a_script_is_read_from_its_text(script, sleep, kills):
    assert " ".join(last_sleep(f"sh -c '{script}'")) == sleep
    assert ends_by_killing(f"sh -c '{script}'") is kills
