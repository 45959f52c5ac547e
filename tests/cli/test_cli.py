"""The command line, run as `main([...])` against a real server."""

import contextlib
import getpass
import json
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
from cyclopts import Token
from fake_node import (
    HOLD,
    HOUR_MS,
    MEMBERS,
    NOW_MS,
    OLDER,
    RECORD,
    V2,
    FakeNode,
    event,
    serving,
)

import peerupgrade
from peerupgrade.api.discovery import directory_of_nodes, publish
from peerupgrade.api.structs.status import Event
from peerupgrade.api.view import Finding
from peerupgrade.cli.change import logs, slot
from peerupgrade.cli.inspect import watch
from peerupgrade.cli.options.duration import to_duration
from peerupgrade.cli.options.target import _POLL_S, Target, connect
from peerupgrade.cli.terminal import show
from peerupgrade.core.messages.replies import Resolved
from peerupgrade.core.messages.requests import (
    ReleaseHold,
    Resolve,
    ReturnSlot,
    SetHold,
    SlotOutcome,
    TakeSlot,
)
from peerupgrade.core.model.collections import CollectionView, Parked
from peerupgrade.core.model.record import CompletedUpgrade
from peerupgrade.core.model.steps import StepPhase, StepState
from peerupgrade.errors import ExitCode, NotFoundError, RefusedError, UnavailableError
from peerupgrade.fleet.clusters import FleetCluster
from tests.support.process import popen
from tests.support.values import replace


def snapshot_with(node, record):
    report = node.the_report
    node.the_report = replace(report, snapshot=replace(report.snapshot, record=record))


# --- questions ------------------------------------------------------------------------------------


def test_status_fits_one_screen(run, node):
    snapshot_with(node, replace(RECORD, hold=HOLD, floor=V2))
    code, out, err = run("status")
    assert (code, err) == (0, "")
    lines = dict(re.split(r" {2,}", line, maxsplit=1) for line in out.splitlines())
    assert lines == {
        "cluster": "blue, reported by n1",
        "state": "In progress: n2 has 1.0 installed, the newest is 2.0",
        "acting": "1.0, raising to 2.0",
        "data": "1.0",
        "settled": "yes",
        "master": "n1 (epoch 4)",
        "upgrade": "from 1.0, in progress for 2h (since 2026-05-28 18:26:40Z)",
        "completed": "0.9 -> 1.0 at 2026-05-26 18:26:40Z, took 1h",
        "hold": "month-end closing (ann@desk, for 1h, until 2026-05-28 21:26:40Z)",
        "members": "2: 1 with 2.0, 1 with 1.0",
        "degraded": "n2 suspected for 12s",
        "blockers": "1, see: peerupgrade why",
    }
    assert max(map(len, out.splitlines())) <= 80


def test_a_long_reason_wraps(run, node):
    snapshot_with(node, replace(RECORD, hold=replace(HOLD, reason="because " * 20)))
    _, out, _ = run("status")
    assert out.count("because") == 20
    assert max(map(len, out.splitlines())) <= 80


def test_status_says_that_an_upgrade_was_taken_back(run, node):
    done = CompletedUpgrade("1.0", "2.0", 1_780_000_000_000, 1_780_000_010_000)
    snapshot_with(node, replace(RECORD, completion=done, upgrade=None))
    assert "took 10s, taken back since then" in " ".join(run("status")[1].split())
    snapshot_with(node, replace(RECORD, completion=done))  # the next one is raising
    assert "taken back" not in run("status")[1]


def test_status_of_a_cluster_that_has_not_formed(run, node):
    node.the_report = replace(node.the_report, blockers=(), snapshot=None)
    node.node_status = replace(node.node_status, record=None, acting=None)
    code, out, _ = run("status")
    assert code == 0
    assert re.search(r"^acting +-$", out, re.MULTILINE)
    assert re.search(r"^members +not known$", out, re.MULTILINE)
    assert re.search(r"^blockers +none$", out, re.MULTILINE)


def test_status_marks_old_data(run, node):
    node.store_is_away()
    code, out, _ = run("status")
    assert code == 0
    assert re.search(r"^not live +as of 2026-05-28 20:26:35Z", out, re.MULTILINE)
    assert "the store does not answer (timed out)" in " ".join(out.split())


def test_status_shows_a_verification(run, node):
    snapshot_with(node, replace(RECORD, identity="server0"))
    _, out, _ = run("status")
    assert re.search(r"^store +changed and not verified yet", out, re.MULTILINE)


@pytest.mark.parametrize(
    ("words", "key"),
    [
        (("status",), "acting"),
        (("members",), "members"),
        (("topology",), "zones"),
        (("history",), "entries"),
        (("raises",), "raises"),
        (("doctor",), "findings"),
        (("master", "show"), "master"),
        (("master", "resign"), "resigned"),
        (("hold", "--reason", "x"), "acting"),
        (("release",), "acting"),
        (("freeze", "add", "2099-01-01..2099-01-02", "--reason", "x"), "freezes"),
        (("freeze", "list"), "freezes"),
        (("exclude", "n2", "--reason", "x"), "excluded"),
        (("slot", "take", "n2"), "acting"),
        (("slot", "return", "n2"), "acting"),
    ],
)
@pytest.mark.parametrize("flag", ["-o", "--output"])
def test_json_is_one_object_and_nothing_else(run, node, words, key, flag):
    code, out, err = run(*words, flag, "json")
    assert (code, err) == (0, "")
    assert key in json.loads(out)


def test_members_fit_80_columns_and_are_sorted(run, node):
    code, out, _ = run("members")
    assert code == 0
    assert max(map(len, out.splitlines())) <= 80
    head, first, second, third, gossip, *known, excluded, slot = (
        line.split() for line in out.splitlines() if line.strip()
    )
    assert head == ["NAME", "STATE", "INSTALLED", "OPERATING", "LOWEST", "ROLE", "ADDRESS"]
    assert first == ["n1", "serving", "2.0", "1.0", "1.0", "master", "10.0.0.1:1"]
    assert second == ["n2", "suspected", "for", "12s", "1.0", "1.0", "1.0", "-", "-"]
    assert third == ["n4", "not", "registered", "2.0", "-", "1.0", "-", "-"]
    assert gossip == ["NAME", "GOSSIP", "LAST", "SEEN", "RTT", "MS", "GOSSIP", "ADDRESS"]
    assert known == [
        ["n1", "alive", "-", "-", "10.0.0.1:7946"],
        ["n2", "suspected", "12s", "0.4", "10.0.0.2:7946"],
        ["n4", "alive", "0.2s", "-", "10.0.0.4:7946"],
    ]
    assert " ".join(excluded) == "n3 was excluded 1m ago by ann@desk: disk broken"
    assert " ".join(slot) == "bob@desk may take n2 down, for 5.0s"


def test_without_gossip_members_come_from_the_store(run, node):
    node.the_gossip = None
    _, out, _ = run("members")
    assert "GOSSIP" not in out
    assert "n4" not in out


def test_members_without_the_store_say_that_they_are_from_gossip(run, node):
    node.store_is_away()
    node.the_report = replace(node.the_report, snapshot=None)
    code, out, err = run("members")
    assert code == 0
    assert "not live: the store does not answer (timed out)" in err
    assert "current, by gossip" in err
    assert re.search(r"^n2 +suspected for 12s +1.0 +1.0 +1.0 +- +-$", out, re.MULTILINE)


def test_the_topology_fits_80_columns_and_shows_suspicions(run, node):
    code, out, err = run("topology")
    assert (code, err) == (0, "")
    assert max(map(len, out.splitlines())) <= 80
    lines = [" ".join(line.split()) for line in out.splitlines()]
    assert lines == [
        "zone east",
        "NAME INSTALLED OPERATING GOSSIP LAST SEEN RTT MS GOSSIP ADDRESS",
        "n1 2.0 1.0 alive - - 10.0.0.1:7946",
        "zone west",
        "NAME INSTALLED OPERATING GOSSIP LAST SEEN RTT MS GOSSIP ADDRESS",
        "n2 1.0 1.0 suspected 12s 0.4 10.0.0.2:7946",
        "n4 2.0 - alive 0.2s - 10.0.0.4:7946",
        "n4 reported n2 suspected",
        "node n1, gossips at 10.0.0.1:7946",
        "sent 120 packets, 9876 bytes",
        "received 118 packets",
        "refused 2 plain, 3 unknown_key",
        "unsent 1 no_route",
    ]


def test_without_gossip_there_is_no_topology(run, node):
    node.the_gossip = None
    code, _, err = run("topology")
    assert code == ExitCode.NOT_FOUND
    assert err == "peerupgrade: n1 does not gossip: start it with --gossip HOST:PORT\n"


def test_long_cells_wrap(run, node):
    node.the_gossip = None
    name = "a-name-of-a-node-that-is-" + "w" * 90
    members = {name: replace(MEMBERS["n2"], id=name)}
    report = node.the_report
    node.the_report = replace(report, snapshot=replace(report.snapshot, members=members))
    _, out, _ = run("members")
    assert out.count("w") == 92  # with "was excluded" and "taken down"
    assert max(map(len, out.splitlines())) <= 80


def test_why_says_first_whether_an_operator_is_needed(run, node):
    code, out, err = run("why")
    assert (code, err) == (ExitCode.NOT_SETTLED, "")
    assert out.splitlines() == [
        "state  In progress: n2 has 1.0 installed, the newest is 2.0",
        "",
        "older_version n2, for 2h",
        "    n2 has 1.0 installed, the newest is 2.0",
        "    -> install 2.0 on n2, or exclude it if it is gone for good",
    ]


def test_why_with_json_has_the_same_exit_code(run, node):
    code, out, _ = run("why", "-o", "json")
    assert code == ExitCode.NOT_SETTLED
    assert json.loads(out)["blockers"][0]["code"] == "older_version"


def test_why_is_content_when_nothing_is_unfinished(run, node):
    node.the_report = replace(node.the_report, blockers=())
    assert run("why") == (0, "state  All is well\nno blockers\n", "")


def test_why_warns_about_old_data_on_stderr(run, node):
    node.store_is_away()
    _, out, err = run("why")
    assert err.startswith("peerupgrade: as of 2026-05-28 20:26:35Z, not live: the store does not")
    assert "older_version n2, for 2h" in out


def test_a_blocker_without_a_time_has_no_age(run, node):
    node.the_report = replace(node.the_report, blockers=(replace(OLDER, subject="", since_ms=0),))
    _, out, _ = run("why")
    assert "\n\nolder_version\n" in out


def test_text_of_others_contains_no_control_characters(run, node):
    evil = replace(OLDER, evidence="[red]bold[/red] \x1b[2J\x9b31m\nforged: line")
    node.the_report = replace(node.the_report, blockers=(evil,))
    _, out, _ = run("why")
    assert "[red]bold[/red] \\x1b[2J\\x9b31m\\nforged: line" in out
    assert not re.search(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]", out)


def test_the_history_shows_author_and_inputs(run, node):
    code, out, _ = run("history", "--count", "1")
    assert code == 0
    text = " ".join(out.split())
    for part in ("raised", "0.9 -> 1.0", "2026-05-28 20:26:40Z", "1.0: n1, n2"):
        assert part in text
    assert max(map(len, out.splitlines())) <= 80


def test_logs_show_what_was_printed(run, node):
    code, out, _ = run("upgrade", "logs", "n1")
    assert code == 0
    assert out.endswith("install_command: unpacked 2.0\n")
    node.lines.clear()
    code, _, err = run("upgrade", "logs", "n1")
    assert (code, err.startswith("peerupgrade: neither a step nor a program of n1")) == (0, True)
    code, _, err = run("upgrade", "logs", "n9")
    assert (code, "n9 is not a member" in err) == (ExitCode.NOT_FOUND, True)


def test_followed_logs_go_on_when_the_agent_has_started_again(run, monkeypatch):
    again, polls = FakeNode(), []
    again.lines = [replace(again.lines[0], id=again.lines[0].id + 1, text="unpacked 2.1")]

    async def next_poll():
        polls.append("asked")
        if len(polls) == 1:
            first.close()
        if len(polls) == 4:
            url, _ = second.enter_context(serving(again, token="other"))
            publish("blue", "n1", url, "other")
        if len(polls) == 6:
            raise KeyboardInterrupt

    monkeypatch.setattr(logs, "next_poll", next_poll)
    with contextlib.ExitStack() as first, contextlib.ExitStack() as second:
        url, _ = first.enter_context(serving(FakeNode()))
        publish("blue", "n1", url, "secret")
        _, out, err = run("upgrade", "logs", "n1", "--follow")
    assert [line.split()[-1] for line in out.splitlines()] == ["2.0", "2.1"]
    assert err.count("trying again") == 1


def test_raises_are_listed_and_drawn(run, node, tmp_path):
    picture = tmp_path / "raise.svg"
    code, out, err = run("raises", "--picture", str(picture))
    assert (code, err) == (0, f"peerupgrade: the picture is in {picture}\n")
    assert "2 2.5 ms 3.2 ms 9.8 ms n2" in " ".join(out.split())
    assert "2 nodes switch from 0.9 to 1.0" in picture.read_text()
    code, _, err = run("raises", "--picture", str(tmp_path / "none" / "raise.svg"))
    assert (code, "there is no directory" in err) == (ExitCode.USAGE, True)


def test_a_picture_can_be_a_png(run, node, tmp_path, monkeypatch):
    picture = tmp_path / "raise.png"
    with monkeypatch.context() as without:
        without.setitem(sys.modules, "resvg_py", None)
        code, _, err = run("raises", "--picture", str(picture))
    assert (code, picture.exists()) == (ExitCode.USAGE, False)
    assert "pip install resvg-py" in err
    pytest.importorskip("resvg_py")
    assert run("raises", "--picture", str(picture))[0] == ExitCode.OK
    assert picture.read_bytes().startswith(b"\x89PNG")


def test_the_doctor_fails_on_errors_only(run, node):
    code, out, _ = run("doctor")
    assert code == 0
    assert "warning: n2" in out
    assert "-> install the same" in out
    node.findings.append(Finding("error", "lock 2", "does not answer", "start it"))
    code, _, _ = run("doctor")
    assert code == ExitCode.NOT_SETTLED


# --- commands -------------------------------------------------------------------------------------


def test_a_hold_shows_its_end(run, node):
    code, out, err = run("hold", "--reason", "closing", "--for", "1h30m", "--by", "ann")
    assert (code, out) == (0, "")
    assert err == "peerupgrade: the acting version is held at 1.0 until 2026-05-28 21:26:40Z\n"
    assert node.asked == [SetHold("ann", "closing", NOW_MS + 3 * HOUR_MS // 2)]


def test_the_author_is_the_user_at_the_machine(run, node, monkeypatch):
    monkeypatch.setattr("getpass.getuser", lambda: "bob")
    monkeypatch.setattr("socket.gethostname", lambda: "desk")
    code, _, err = run("release", "--reason", "done")
    assert (code, err) == (0, "peerupgrade: the hold is released\n")
    assert node.asked == [ReleaseHold("bob@desk", "done")]


def test_exclude_hands_everything_on(run, node):
    code, out, err = run("exclude", "n2", "--reason", "gone", "--by", "ann", "--confirm-stopped")
    assert (code, out) == (0, "")
    assert "n2 is excluded" in err
    run("exclude", "n2", "--reason", "gone", "--by", "ann")
    assert node.asked == [("n2", "ann", "gone", True), ("n2", "ann", "gone", False)]


def test_slots_are_taken_and_returned(run, node):
    code, out, err = run("slot", "take", "n2", "--budget", "2", "--by", "ann")
    assert (code, out, err) == (0, "", "peerupgrade: n2 may be taken down\n")
    code, out, err = run("slot", "return", "n2", "--by", "ann")
    assert (code, out, err) == (0, "", "peerupgrade: the slot of n2 is returned\n")
    run("slot", "return", "n2", "--by", "ann", "--gone")
    assert node.asked == [
        TakeSlot("n2", "ann", 2),
        ReturnSlot("n2", "ann", SlotOutcome.UP),
        ReturnSlot("n2", "ann", SlotOutcome.GONE),
    ]
    assert run("slot", "return", "n2", "--gone", "--unused")[0] == ExitCode.USAGE


def test_a_slot_is_waited_for_as_long_as_it_may_yet_be_given(run, node, monkeypatch):
    async def free():
        node.error = None

    monkeypatch.setattr(slot, "next_poll", free)
    node.error = RefusedError("n1 is down", rule="budget_spent")
    code, _, err = run("slot", "take", "n2", "--wait")
    assert code == 0
    assert err == "peerupgrade: waiting: n1 is down\npeerupgrade: n2 may be taken down\n"
    node.error = RefusedError("no slot", rule="no_slot")
    assert run("slot", "return", "n2", "--wait")[0] == ExitCode.REFUSED


def with_notes(node, **view):
    report = node.the_report
    members = {"n1": replace(MEMBERS["n1"], collections={"notes": (MEMBERS["n2"].installed,)})}
    notes = CollectionView(counts={"0.9": 1, "1.0": 2}, **view)
    snapshot = replace(report.snapshot, members=members, collections={"notes": notes})
    node.the_report = replace(report, snapshot=snapshot)


def test_shared_data_is_shown_with_a_bar_and_its_end(run, node):
    assert run("data", "show")[1] == "no shared data\n"
    with_notes(node, converted=2, started_at_ms=NOW_MS - 60_000)
    line = "3 records, [#############.......] 67% in format 1.0, about 30s left"
    assert run("data", "show")[1] == f"notes  {line}\n"
    assert f"data notes  {line}" in run("status")[1].replace("\n           ", "")


def test_shared_data_that_is_finished_has_no_bar(run, node):
    with_notes(node, parked={"k": Parked("0.9", "why", 1)}, skipped=2)
    assert run("data", "show")[1] == (
        "notes  3 records, [####################] 100% in format 1.0, 1 parked, 2 skipped\n"
    )


def test_steps_are_shown_with_a_bar_their_end_and_why_they_failed(run, node):
    record = replace(RECORD, floor=V2)
    half = StepState(StepPhase.BEFORE, V2, "fill", done=5, total=10, started_at_ms=NOW_MS - 30_000)
    snapshot = replace(node.the_report.snapshot, record=record, steps={half.key: half})
    node.the_report = replace(node.the_report, snapshot=snapshot)
    bar = "2.0 fill: [##########..........] 50%"
    assert f"before     {bar}, about 30s left" in run("status")[1]
    failed = replace(half, failure="no room")
    snapshot = replace(snapshot, steps={half.key: failed})
    node.the_report = replace(node.the_report, snapshot=snapshot)
    assert f"before     {bar}, failed: no room" in run("status")[1]
    (said,) = json.loads(run("status", "--json")[1])["steps"]
    assert (said["name"], said["units_done"], said["progress"]) == ("fill", 5, 0.5)


def test_the_conversion_is_paused_and_resumed(run, node):
    assert run("data", "pause", "--reason", "peak", "--by", "ann")[0] == 0
    assert run("data", "resume", "--by", "ann")[0] == 0
    assert node.asked == [
        SetHold("ann", "peak", kind="pause"),
        ReleaseHold("ann", kind="pause"),
    ]


@pytest.mark.parametrize("words", ["upgrade pause", "data pause"])
def test_a_pause_in_an_emergency_needs_no_reason(run, node, words):
    assert run(*words.split(), "--by", "ann")[0] == 0
    (asked,) = node.asked
    assert (asked.by, asked.reason) == ("ann", "no reason given")


def test_an_operator_without_a_name_is_known_by_the_user_id(run, node, monkeypatch):
    def unknown():
        raise KeyError("getpwuid(): uid not found: 1000690000")

    monkeypatch.setattr(getpass, "getuser", unknown)
    assert run("hold", "--reason", "peak")[0] == 0
    assert node.asked[0].by.startswith(f"{os.getuid()}@")


def test_a_reason_is_one_line(run, node):
    code, _, err = run("hold", "--reason", "a\nb")
    assert (code, "`reason` has control characters" in err) == (2, True)


@pytest.mark.parametrize(
    ("verdict", "outcome"),
    [("retry", "will be converted again"), ("skip", "are skipped"), ("delete", "are deleted")],
)
def test_parked_records_are_resolved(run, node, verdict, outcome):
    node.resolved = Resolved(2)
    code, _, err = run("data", verdict, "notes", "--by", "ann")
    assert (code, err) == (0, f"peerupgrade: 2 parked records {outcome}\n")
    assert node.asked == [Resolve("notes", "", verdict, "ann")]
    node.resolved = Resolved(0)
    assert run("data", verdict, "notes", "k")[0] == ExitCode.NOT_FOUND


def test_master_show_and_resign(run, node):
    assert run("master", "show") == (0, "n1 (epoch 4)\n", "")
    code, _, err = run("master", "resign")
    assert (code, node.asked) == (0, ["resign"])
    assert "resigned" in err


def test_resign_asks_the_master_by_itself(run, node):
    other = FakeNode()
    other.master = False
    with serving(other) as (url, _):
        publish("blue", "a0", url, "secret")  # the first by name, so others are asked for
        assert run("master", "resign")[0] == 0
        assert (node.asked, other.asked) == (["resign"], [])
        code, _, err = run("master", "resign", "--node", "a0")
    assert code == ExitCode.REFUSED
    assert err == "peerupgrade: n1 is not the master: ask the master: --node n1\n"


# --- errors ---------------------------------------------------------------------------------------


def test_a_refusal_is_one_line_with_its_hint(run, node):
    node.error = RefusedError("node 'n2' may be alive", rule="may_be_alive", hint="stop it")
    code, out, err = run("exclude", "n2", "--reason", "x")
    assert (code, out, err) == (3, "", "peerupgrade: node 'n2' may be alive: stop it\n")


def test_an_unknown_member_is_exit_7(run, node):
    code, _, err = run("exclude", "n9", "--reason", "x")
    assert code == ExitCode.NOT_FOUND
    assert err == "peerupgrade: there is no member 'n9': peerupgrade members lists them\n"


def test_a_store_that_does_not_answer_is_exit_6(run, node):
    node.error = UnavailableError("the store does not answer")
    assert run("history") == (6, "", "peerupgrade: the store does not answer\n")


def test_a_node_that_does_not_answer_is_exit_6(run):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
    code, out, err = run("status", "--server", url)
    assert (code, out) == (6, "")
    assert err.startswith(f"peerupgrade: the node at {url} does not answer (Connection refused): ")


def test_another_program_at_the_address_is_exit_6(run):
    script = "import socket\nwith socket.create_server(('127.0.0.1', 0)) as s:\n"
    script += " print(s.getsockname()[1], flush=True)\n c, _ = s.accept()\n c.recv(999)\n"
    script += " c.sendall(b'HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nhi')"
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE) as other:
        port = int(other.stdout.readline())
        code, _, err = run("status", "--server", f"127.0.0.1:{port}")
    assert code == ExitCode.UNAVAILABLE
    assert "does not respond like a node" in err


def test_a_wrong_token_is_exit_2_with_a_hint(run, node, monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_TOKEN", "wrong")
    code, _, err = run("release")
    assert code == ExitCode.USAGE
    assert err.startswith("peerupgrade: the token is wrong: set PEERUPGRADE_TOKEN")
    assert node.asked == []


@pytest.mark.parametrize("url", ["ftp://x", "http://", "http://x:port", "http://x:99999", "//"])
def test_a_server_that_cannot_be_is_exit_2(run, url):
    code, _, err = run("status", "--server", url)
    assert code == ExitCode.USAGE
    assert "HOST:PORT" in err


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("statsu",), "Did you mean"),
        (("why", "--serverr", "x"), "Did you mean --server?: peerupgrade why --help"),
        (("hold",), "--reason"),
        (("hold", "--reason", "x", "--for", "soon"), "--for is 'soon': give seconds, or for"),
        (("upgrade", "start", "2.0", "--soak", "9" * 20), "999': give seconds, or for example"),
        (("upgrade", "rollback"), "did you mean upgrade abort --rollback?"),
        (("upgrade", "revise"), 'Unknown command "revise"'),
        (("status", "-o", "yaml"), "yaml"),
        (("history", "--count", "0"), "count"),
        (("history", "--count", "many"), "--count is 'many', not a whole number"),
        (("history", "--count", "4.5"), "--count is '4.5', not a whole number"),
        (("data", "repartition", "4.5"), "'4.5' is not a whole number"),
        (("data", "repartition", "0"), "Must be >= 1"),
        (("node", "--lease-s", "30s"), "--lease-s is '30s', not a number"),
        (("release", "--token", "x"), "--token"),
        (("upgrade", "retry", "n1", "n2", "n3"), "too many arguments: n2 n3: peerupgrade upgrade"),
        (("node", "--token", "x"), "--token"),
    ],
)
def test_a_wrong_command_line_is_one_line_and_exit_2(run, words, said):
    code, out, err = run(*words)
    assert (code, out) == (2, "")
    assert err.startswith("peerupgrade: ")
    assert err.count("\n") == 1
    assert said in err


def test_an_internal_error_is_one_line_with_a_hint(run, node, monkeypatch):
    monkeypatch.setattr("peerupgrade.cli.inspect.status.print_pairs", lambda _: 1 / 0)
    code, out, err = run("status")
    assert (code, out) == (70, "")
    assert err.count("\n") == 1
    assert "ZeroDivisionError" in err
    assert "PEERUPGRADE_DEBUG=1" in err
    monkeypatch.setenv("PEERUPGRADE_DEBUG", "1")
    code, _, err = run("status")
    assert code == 70
    assert "Traceback" in err


def test_an_interrupt_is_exit_130(run, node, monkeypatch):
    def interrupted(_):
        raise KeyboardInterrupt

    monkeypatch.setattr("peerupgrade.cli.inspect.status.print_pairs", interrupted)
    assert run("status") == (130, "", "")


def test_every_exit_code_is_documented(run):
    code, out, _ = run("--help")
    assert code == 0
    for number in ExitCode:
        assert re.search(rf"^ +{number.value}  \w", out, re.MULTILINE)


def test_the_version(run):
    assert run("--version") == (0, f"{peerupgrade.__version__}\n", "")


def test_help_is_there_at_once():
    heavy = "import sys; from peerupgrade.cli import main; main(['--help']);"
    heavy += "heavy = ('aiohttp', 'redis', 'cryptography', 'asyncio.events');"
    heavy += "print([m for m in heavy if m in sys.modules])"
    done = subprocess.run([sys.executable, "-c", heavy], capture_output=True, check=True)
    loaded = done.stdout.decode().splitlines()[-1]
    assert "aiohttp" not in loaded
    assert "redis" not in loaded
    assert "cryptography" not in loaded


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "0.0s"),
        (0.42, "0.4s"),
        (10, "10s"),
        (59.6, "1m"),
        (3600, "1h"),
        (7505, "2h 5m"),
        (90061, "1d 1h"),
    ],
)
def test_a_span_has_two_units(seconds, text):
    assert show.span(seconds) == text


# --- which node -----------------------------------------------------------------------------------


def test_without_a_node_the_error_suggests_a_start(run):
    code, _, err = run("status")
    assert code == ExitCode.UNAVAILABLE
    assert err.startswith("peerupgrade: no node of this user runs on this machine")


def test_a_node_that_is_not_found_names_where_it_was_sought(run, node):
    code, _, err = run("status", "--cluster", "red")
    assert code == ExitCode.NOT_FOUND
    assert f"none is in {directory_of_nodes()}: running here: n1 of blue. If it" in err


def test_of_several_clusters_one_must_be_chosen(run, node):
    other = FakeNode()
    other.node_status = replace(other.node_status, name="g1")
    with serving(other, token="other") as (url, _):
        publish("green", "g1", url, "other")
        code, _, err = run("status")
        assert code == ExitCode.USAGE
        assert "blue, green" in err
        _, out, _ = run("status", "--cluster", "green", "-o", "json")
        assert json.loads(out)["answered_by"] == "g1"
        _, out, _ = run("status", "--node", "n1", "-o", "json")
        assert json.loads(out)["answered_by"] == "n1"
        assert run("release", "--cluster", "green")[0] == 0  # with the token from its file
        code, _, err = run("status", "--node", "n7")
    assert code == ExitCode.NOT_FOUND
    assert "n1 of blue, g1 of green" in err
    assert (len(node.asked), len(other.asked)) == (0, 1)


def test_a_server_is_named_by_flag_or_environment(run, node, monkeypatch):
    far = FakeNode()
    far.node_status = replace(far.node_status, name="far")
    with serving(far) as (url, _):
        monkeypatch.setenv("PEERUPGRADE_SERVER", url)
        _, out, _ = run("status", "-o", "json")
        assert json.loads(out)["answered_by"] == "far"
        assert run("release")[0] == ExitCode.USAGE  # its token is in no file
        monkeypatch.setenv("PEERUPGRADE_TOKEN", "secret")
        assert run("release")[0] == 0
        monkeypatch.setenv("PEERUPGRADE_SERVER", "http://127.0.0.1:1")
        assert run("status", "--server", url)[0] == 0


def test_the_token_of_a_named_server_is_taken_from_its_file(run, node):
    with serving(FakeNode()) as (url, _):
        publish("blue", "n2", url, "secret")
        assert run("release", "--server", url)[0] == 0


def test_with_server_and_token_nothing_on_this_machine_matters(run, node, monkeypatch, tmp_path):
    (tmp_path / "peerupgrade").chmod(0o755)  # somebody may have entered: not to be trusted
    with serving(FakeNode()) as (url, _):
        assert run("status", "--server", url)[0] == ExitCode.USAGE
        monkeypatch.setenv("PEERUPGRADE_TOKEN", "secret")
        assert run("status", "--server", url)[0] == 0


# --- watch ----------------------------------------------------------------------------------------


class Watching:
    """`peerupgrade watch` as a process of its own."""

    def __init__(self, *words):
        command = [sys.executable, "-m", "peerupgrade", "watch", *words]
        self.process = popen(
            command,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env={name: text for name, text in os.environ.items() if name != "PYTHONUNBUFFERED"},
        )

    def line(self):
        return self.process.stdout.readline().rstrip("\n")

    def interrupt(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(10)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()


def tell(node, loop, *events):
    deadline_s = time.monotonic() + 10
    while not node.streams:
        assert time.monotonic() < deadline_s, "nobody listens"
        time.sleep(0.01)
    for one in events:
        loop.call_soon_threadsafe(node.streams[0].put_nowait, one)


def test_watch_prints_one_line_for_each_event_until_interrupted():
    node = FakeNode()
    with serving(node) as (url, loop), Watching("--server", url) as watching:
        assert watching.line().endswith(" n1 watching: acting at 1.0 (revision 12)")
        tell(node, loop, event("raised", "to 2.0\x1b[2J"), event("settled"))
        assert watching.line() == "2026-05-28T20:26:40.123Z n1 raised: to 2.0\\x1b[2J (revision 12)"
        assert watching.line() == "2026-05-28T20:26:40.123Z n1 settled (revision 12)"
        assert watching.interrupt() == 130
        assert watching.process.stderr.read() == ""


def test_watch_reconnects_and_reports_it_once():
    node = FakeNode()
    with contextlib.ExitStack() as first:
        url, _ = first.enter_context(serving(FakeNode()))
        with Watching("--server", url, "-o", "json") as watching:
            assert json.loads(watching.line())["event"] == "watching"
            first.close()
            time.sleep(3 * _POLL_S)
            with serving(node, listen=url.removeprefix("http://")) as (_, loop):
                assert json.loads(watching.line())["event"] == "watching"
                tell(node, loop, event("raised", "to 2.0"))
                assert json.loads(watching.line())["detail"] == "to 2.0"
                assert watching.interrupt() == 130
            said = watching.process.stderr.read()
    assert said.count("\n") == 1
    assert "trying again" in said


def test_watch_waits_for_its_node_while_others_run_on_the_machine(run, monkeypatch):
    """The registry of this machine does not list a node that is being started again."""
    met = []

    class Leaving:
        received = b"{}"

        async def events(self):
            yield Event(event="raised", node="n1")
            raise UnavailableError("n1 has ended")

    def connect(_target):
        met.append("asked")
        if len(met) == 2:
            raise NotFoundError("no such node runs on this machine")
        if len(met) == 4:
            raise KeyboardInterrupt
        return Leaving()

    async def at_once():
        pass

    monkeypatch.setattr(watch, "connect", connect)
    monkeypatch.setattr(watch, "next_poll", at_once)
    _, out, err = run("watch", "--node", "n1")
    assert out.count("raised") == 2
    assert err.count("trying again") == 2


def test_watch_fails_without_a_node(run):
    code, _, err = run("watch", "--server", "http://127.0.0.1:1")
    assert code == ExitCode.UNAVAILABLE
    assert err.count("\n") == 1


def test_completion_is_installed_for_the_users_shell(tmp_path):
    environment = {**os.environ, "HOME": str(tmp_path), "SHELL": "/bin/bash"}
    command = [sys.executable, "-m", "peerupgrade", "--install-completion"]
    script = f"{shlex.join(command)} && . ~/.bashrc && complete -p peerupgrade"
    done = subprocess.run(
        ["bash", "-c", script], env=environment, capture_output=True, text=True, check=False
    )
    assert done.stdout.splitlines()[-1] == "complete -F _peerupgrade peerupgrade", done.stderr


def test_every_client_has_the_certificate_of_its_user(monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_CLIENT_CERTIFICATE", "ann.pem")
    cluster = FleetCluster(name="blue", servers=("https://10.0.0.1:7900",), certificate="ca.pem")
    (client,) = cluster.clients()
    assert client._certificates == ("ca.pem", "ann.pem")
    assert connect(Target(server="https://10.0.0.1:7900"))._certificates == ("", "ann.pem")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="this system has no /dev/full")
def test_an_output_that_cannot_be_written_is_no_bug():
    command = (sys.executable, "-m", "peerupgrade", "settings")
    with Path("/dev/full").open("wb") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert done.returncode == ExitCode.USAGE
    assert done.stderr == (
        "peerupgrade: [Errno 28] No space left on device: free disk space, then try again\n"
    )


def test_a_command_needs_no_output():
    """Some schedulers start commands without one."""
    words = f"{sys.executable} -m peerupgrade settings >&-"
    done = subprocess.run(["sh", "-c", words], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90", 90), ("5m", 300), ("5 min", 300), ("1h 30min", 5400), ("1.5h", 5400), ("-5s", -5)],
)
def test_durations_are_read_as_people_write_them(text, seconds):
    token = Token(keyword="--soak", value=text)
    assert to_duration(None, [token]).total_seconds() == seconds


def test_a_month_may_be_meant_as_minutes(capsys):
    token = Token(keyword="--soak", value="5M")
    assert to_duration(None, [token]).days == 150
    assert "--soak 5M: M is a month of 30 days, m is a minute" in capsys.readouterr().err
