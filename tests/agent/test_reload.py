"""SIGHUP applies changed settings or names them."""

import pytest

from peerupgrade.agent.config.configuration import read_configuration
from peerupgrade.agent.config.reload import Reload, describe


@pytest.fixture
def reload(tmp_path):
    """Changes the settings of a started agent, and returns what SIGHUP says."""
    file = tmp_path / "a.toml"
    (tmp_path / "store").write_text("redis://h")
    (tmp_path / "tokens").write_text("ann read ann-token-0123456789")
    file.write_text('name = "a"\nstore_file = "store"\ntokens = "tokens"\n')
    made = Reload(read_configuration({}, str(file)), lambda: read_configuration({}, str(file)))

    def change(text="", **files):
        for name, content in files.items():
            (tmp_path / name).write_text(content)
        if text:
            file.write_text(file.read_text() + text)
        configuration, changed = made.changes()
        made.applied(configuration)
        return list(describe(changed))

    return change


def test_nothing_is_said_without_a_change(reload):
    assert reload() == []


def test_changes_are_sorted_by_what_applies_them(reload):
    said = reload('run = "x"\nzone = "z"\nhealth_interval_s = 1\nlabels = {rack = "r1"}\n')
    assert [sentence.rpartition(": ")[2] for sentence in said] == [
        "labels",
        "health_interval_s, zone",
        "run",
    ]
    assert "(SIGUSR2)" in said[1]
    assert len(reload()) == 2, "what was applied is in force; the rest still is not"


def test_a_new_socket_of_the_program_needs_its_restart(reload):
    (said,) = reload('run = "x"\nrun_listen = ["127.0.0.1:8001"]\n')
    assert said.endswith("together with its program: run, run_listen")


def test_the_contents_of_files_count(reload):
    assert reload(tokens="ann read another-token-0123456789")[0].endswith(" applied: tokens")
    (said,) = reload(store="redis://:pw@h")
    assert said.endswith(" applied: store (its password)")
    assert reload() == []
    (said,) = reload(store="redis://:pw@other")
    assert said.endswith("(SIGUSR2): store")
    assert "pw" not in said
