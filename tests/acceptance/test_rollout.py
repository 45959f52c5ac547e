"""A rollout through real agents, driven by real commands."""

import signal

import pytest

from peerupgrade.api.client import Client
from peerupgrade.api.discovery import find
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES, eventually
from tests.acceptance.strikes import STEPS, STRIKES, struck
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


def commands(agents, name, **others):
    """Each step writes down that it ran; what is installed is in the file of the agent."""
    told, version = agents.directory / f"{name}.steps", agents.directory / f"{name}.version"
    script = f'echo "$PEERUPGRADE_STEP $PEERUPGRADE_VERSION $PEERUPGRADE_BEFORE" >> {told}'
    found = {f"{step}_command": f"sh -c '{script}'" for step in STEPS}
    install = f'{script}; echo "$PEERUPGRADE_VERSION" > {version}; echo installed it'
    return found | {"install_command": f"sh -c '{install}'"} | others


async def form(agents, *names, **others):
    for name in names:
        agents.start(
            name, bootstrap_expect=str(len(names)), **commands(agents, name, **others.get(name, {}))
        )
    await agents.formed(*names)


def steps(agents, name):
    path = agents.directory / f"{name}.steps"
    return [line.split()[0] for line in path.read_text().splitlines()] if path.exists() else []


async def ended(agents, asked):
    _, answer, _ = await agents.ask(asked, "upgrade", "status")
    return answer if answer is not None and answer["rollout"] is None else None


async def test_a_rollout_upgrades_the_master_last(agents):
    await form(agents, "a", "b", "c")
    code, answer, said = await agents.ask("a", "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.OK, said
    assert answer["last_rollout"]["outcome"] == "done"
    for name in "abc":
        assert steps(agents, name) == list(STEPS)
    assert (agents.directory / "b.steps").read_text().split()[:3] == ["drain", "2.0", "1.0"]
    assert (await agents.members("a"))["c"]["installed"] == "2.0"


async def test_the_nodes_with_the_lowest_load_go_first(agents):
    loads = {"a": "12.5", "b": "0.4", "c": "3", "d": "0.31"}
    for name, load in loads.items():
        measured = {"label_commands": f"load='echo {load}'"}
        agents.start(name, bootstrap_expect="4", **commands(agents, name, **measured))
    await agents.formed(*loads)
    master = (await agents.ask("a", "status"))[1]["master"]

    async def planned():
        _, plan, _ = await agents.ask("a", "upgrade", "plan", "2.0", "--order-by", "load")
        return [one["name"] for one in plan["order"] if one["name"] != master] == [
            name for name in "dbca" if name != master
        ]

    await eventually(planned)
    how = ("--order-by", "load", "--soak", "0s", "--wait")
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", *how)
    assert code == ExitCode.OK, said
    _, history, _ = await agents.ask("a", "history", "--count", "1000")
    given = [one["inputs"][0] for one in history["entries"] if one["kind"] == "turn given"]
    expected = sorted(loads, key=lambda name: (name == master, float(loads[name])))
    assert given[::-1] == expected


async def test_every_node_names_the_commands_that_cannot_run_on_another(agents):
    missing = agents.directory / "drain"
    await form(agents, "a", "b", b={"drain_command": str(missing)})

    async def found():
        _, plan, _ = await agents.ask("a", "upgrade", "plan", "2.0")
        return [one["evidence"] for one in plan["blockers"] if one["code"] == "step_failed"]

    (evidence,) = await eventually(found)
    assert evidence.startswith("the upgrade would fail on b: drain_command")
    lines = await agents.shown("a", "doctor")
    assert str(missing) in "".join(lines.split())  # they are as long as the terminal is wide
    missing.write_text("#!/bin/sh\n")
    missing.chmod(0o700)

    async def mended():
        return not await found()

    await eventually(mended)


async def test_nothing_to_pause_is_no_failure(agents):
    await form(agents, "a")
    code, answer, said = await agents.ask("a", "upgrade", "pause", "--reason", "maintenance")
    assert (code, answer["rollout"]) == (ExitCode.OK, None), said
    assert (await agents.ask("a", "upgrade", "resume"))[0] == ExitCode.REFUSED


async def test_programs_learn_what_can_still_be_taken_back(agents):
    await form(agents, "a", "b")
    nodes = [Client(one.url, one.token) for one in find()]
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", "--probation", "1h")
    assert code == ExitCode.OK, said

    async def shown(*expected):
        answers = [await node.acting() for node in nodes]
        return {(one.operating, one.provisional) for one in answers} == {expected}

    await eventually(lambda: shown("1.0", "2.0"), 120)
    assert "raising to 2.0, on probation" in await agents.shown("b", "status")
    assert (await agents.ask("b", "upgrade", "pause", "--reason", "errors"))[0] == ExitCode.OK
    await eventually(lambda: shown("1.0", None))
    code, _, said = await agents.ask("b", "upgrade", "abort", "--rollback", "--wait")
    assert {one["installed"] for one in (await agents.members("a")).values()} == {"1.0"}, said


async def test_a_rollout_follows_its_plan(agents):
    zones = {"a": "east", "b": "west", "c": "west", "d": "east", "e": "west"}
    await form(agents, *zones, **{name: {"zone": zone} for name, zone in zones.items()})
    how = ("--budget", "2", "--one-zone", "--stages", "1,3:1s")

    async def planned():  # all may not have confirmed yet that they operate
        code, plan, _ = await agents.ask("a", "upgrade", "plan", "2.0", *how)
        return plan if code == ExitCode.OK else None

    plan = await eventually(planned)
    assert (plan["ok"], plan["turn_s"]) == (True, None)
    await agents.ask("b", "upgrade", "start", "2.0", *how)

    async def looked_at():
        _, answer, _ = await agents.ask("a", "upgrade", "status")
        return answer and answer["rollout"]["pause"]

    assert (await eventually(looked_at, 40))["by"] == "stage"
    code, answer, said = await agents.ask("a", "upgrade", "resume", "--wait")
    assert (code, answer["last_rollout"]["outcome"]) == (ExitCode.OK, "done"), said
    _, history, _ = await agents.ask("a", "history", "--count", "1000")
    told = [
        (one["kind"], part.partition(" ")[0])  # nodes that are taken down together are one entry
        for one in reversed(history["entries"])
        for part in one["inputs"].split("; ")
    ]
    told = [(kind, name) for kind, name in told if kind in ("turn given", "rollout paused")]
    after_first = told.index(("rollout paused", "1"))
    given = [name for kind, name in told if kind == "turn given"]
    batches = plan["batches"]
    assert given == [name for batch in batches for name in batch["nodes"]]
    assert (given[:after_first], batches[1]["after"]) == (batches[0]["nodes"], "resume")
    assert [one["kind"] for one in history["entries"]].count("stage ended") == 1
    _, again, _ = await agents.ask("a", "upgrade", "plan", "3.0", *how)
    assert 0 < again["turn_s"] < again["duration_s"]


async def test_an_unreachable_node_blocks_the_plan(agents):
    await form(agents, "a", "b", "c")
    agents.signal("c", signal.SIGSTOP)

    async def refused():
        code, plan, _ = await agents.ask("a", "upgrade", "plan", "2.0")
        if code != ExitCode.NOT_SETTLED:
            return None
        named = [(one["code"], one["subject"]) for one in plan["blockers"]]
        return plan if named == [("unresponsive", "c")] else None  # c may have been the master

    plan = await eventually(refused)
    assert [one["reachable"] for one in plan["order"] if one["name"] == "c"] == [False]
    agents.signal("c", signal.SIGCONT)

    async def goes():
        return (await agents.ask("a", "upgrade", "plan", "2.0"))[0] == ExitCode.OK

    await eventually(goes)


def with_script(agents, name, step, script, *, first):
    """The command of a step, and a script before or after it."""
    work = commands(agents, name)[f"{step}_command"].removeprefix("sh -c '").removesuffix("'")
    both = f"{script}; {work}" if first else f"{work}; {script}"
    return {f"{step}_command": f"sh -c '{both}'"}


# One strike for each kind of victim, and for most steps. All: `scripts/strikes`. The simulator
# kills nodes, masters and stores in every step, before and after its work.
FEW = {
    (("node",), "leave", "there"),
    (("master",), "restart", "there"),
    (("store",), "return", "there"),
    (("node", "store"), "undrain", "back"),
    (("node told twice",), "drain", "there"),
    (("full store",), "install", "there"),
    (("program",), "verify", "there"),
    (("node", "master"), "prepare", "there"),
}
HERE = {  # of each kind the first one
    (strike.victims, strike.step, strike.way): strike
    for strike in reversed(STRIKES)
    if (strike.victims, strike.step, strike.way) in FEW
}


@pytest.mark.trial
@pytest.mark.parametrize("strike", HERE.values(), ids=str)
async def test_a_rollout_survives_kills_and_repeats_no_step(strike, tmp_path):
    assert await struck(strike, tmp_path) == []


@pytest.mark.trial
async def test_a_release_that_one_node_cannot_get_takes_no_node_down(agents):
    release = agents.directory / "release-of-c"
    others = {name: {"prepare_command": "true"} for name in "ab"}
    missing = {"prepare_command": f"ls {release}"}
    await form(agents, "a", "b", "c", c=missing, **others)
    code, answer, said = await agents.ask("a", "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.NOT_SETTLED, said
    pause = answer["rollout"]["pause"]
    assert (pause["by"], pause["reason"].partition(":")[0]) == ("c", "c")
    assert "No such file" in pause["reason"]
    assert [steps(agents, name) for name in "abc"] == [[], [], []]
    release.touch()
    code, answer, said = await agents.ask("a", "upgrade", "resume", "--wait")
    assert (code, answer["last_rollout"]["outcome"]) == (ExitCode.OK, "done"), said
    assert [steps(agents, name) for name in "abc"] == [list(STEPS)] * 3


async def test_a_command_that_cannot_run_takes_no_node_down(agents):
    """A person has saved the script on Windows."""
    install = agents.directory / "install"
    install.write_bytes(b"#!/bin/sh\r\nexit\r\n")
    install.chmod(0o755)
    await form(agents, "a", "b", b={"install_command": str(install)})
    code, plan, _ = await agents.ask("b", "upgrade", "plan", "2.0")
    assert code == ExitCode.NOT_SETTLED
    assert "carriage return" in plan["blockers"][0]["evidence"]
    code, answer, said = await agents.ask("a", "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.NOT_SETTLED, said
    assert "carriage return" in answer["rollout"]["pause"]["reason"]
    assert [steps(agents, name) for name in "ab"] == [[], []]


async def test_a_rollout_that_only_prepares_takes_no_node_down(agents):
    prepared = agents.directory / "prepared"
    command = f"sh -c 'echo $PEERUPGRADE_VERSION >>{prepared}'"
    await form(agents, "a", "b", **{name: {"prepare_command": command} for name in "ab"})
    code, answer, said = await agents.ask(
        "a", "upgrade", "start", "2.0", "--prepare-only", "--wait"
    )
    assert (code, answer["last_rollout"]["outcome"]) == (ExitCode.OK, "prepared"), said
    assert prepared.read_text().split() == ["2.0", "2.0"]
    assert [steps(agents, name) for name in "ab"] == [[], []]


async def test_a_preparation_that_is_no_longer_needed_says_why_it_stopped(agents):
    begun, log = agents.directory / "begun", agents.directory / "a.log"
    await form(agents, "a", a={"prepare_command": f"sh -c 'touch {begun}; sleep 300'"})
    await agents.ask("a", "upgrade", "start", "2.0", "--prepare-only")
    await until(begun.exists)
    await agents.ask("a", "upgrade", "abort")
    await until(lambda: "step prepare failed" in log.read_text())
    assert "stopped, because the rollout no longer asks for it" in log.read_text()


async def test_an_operator_retries_or_skips_a_failed_step(agents):
    broken = {"verify_command": "sh -c 'echo no answer on port 8000; exit 7'"}
    await form(agents, "a", "b", "c", b=broken)
    code, answer, _ = await agents.ask("c", "upgrade", "start", "2.0", *PAUSES, "--wait")
    assert code == ExitCode.NOT_SETTLED
    (failed,) = [one for one in answer["blockers"] if one["code"] == "step_failed"]
    assert failed["subject"] == "b"
    assert 'failed with status 7 and printed "no answer on port 8000' in failed["evidence"]
    assert "peerupgrade upgrade retry b" in failed["remedy"]
    code, _, _ = await agents.ask("a", "upgrade", "resume")
    assert code == ExitCode.REFUSED
    code, answer, said = await agents.ask("a", "upgrade", "skip", "b", "--wait", "--by", "ann")
    assert code == ExitCode.OK, said
    assert answer["last_rollout"]["skipped"] == ["b"]
    assert (await agents.members("a"))["b"]["membership"] == "serving"
    _, history, _ = await agents.ask("a", "history")
    assert ("skipped b", "ann") in [(one["kind"], one["by"]) for one in history["entries"]]


async def test_a_skip_installs_the_old_release_in_place_of_half_a_new_one(agents):
    half = with_script(agents, "b", "install", "test $PEERUPGRADE_VERSION = 1.0", first=False)
    told = agents.directory / "b.steps"
    prepare = f"sh -c 'echo prepare-$PEERUPGRADE_VERSION >> {told}'"
    await form(agents, "a", "b", b=half | {"prepare_command": prepare})
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", "--wait")
    assert code == ExitCode.NOT_SETTLED, said
    await agents.ask("a", "upgrade", "skip", "b")
    await eventually(lambda: ended(agents, "a"), 120)
    assert steps(agents, "b") == ["prepare-2.0", "drain", "install", *STEPS[1:]]
    assert (await agents.members("a"))["b"]["installed"] == "1.0"


async def test_without_an_install_command_the_operator_installs(agents):
    by_hand = {"install_command": ""}
    await form(agents, "a", "b", b=by_hand)
    await agents.ask("a", "upgrade", "start", "2.0")

    async def waits():
        _, answer, _ = await agents.ask("a", "why")
        return any(
            (one["code"], one["subject"]) == ("step_manual", "b") for one in answer["blockers"]
        )

    await eventually(waits)
    agents.install("b", "2.0")
    answer = await eventually(lambda: ended(agents, "a"), 120)
    assert answer["last_rollout"]["outcome"] == "done"
    assert steps(agents, "b") == ["drain", "restart", "verify", "undrain"]


def healthy_with(agents, name, version):
    """Return settings of probes that fail with any other version."""
    path = agents.directory / f"{name}.version"
    return {
        "health_command": f"sh -c 'grep -qx {version} {path} || (echo no database >&2; exit 1)'",
        "health_interval_s": "0.2",
        "health_failures": "2",
        "step_timeout_s": "8",
    }


async def test_a_release_with_failing_probes_rolls_back(agents):
    await form(agents, "a", "b", "c", **{name: healthy_with(agents, name, "1.0") for name in "abc"})
    code, answer, said = await agents.ask(
        "a", "upgrade", "start", "2.0", "--on-unhealthy", "all", "--wait"
    )
    assert code == ExitCode.NOT_SETTLED, said
    assert answer["last_rollout"]["outcome"] == "rolled back"
    assert "not healthy within 8 s" in answer["last_rollout"]["cause"]
    assert "no database" in answer["last_rollout"]["cause"]
    members = await agents.members("a")
    assert {one["installed"] for one in members.values()} == {"1.0"}
    assert {one["operating"] for one in members.values()} == {"1.0"}
    (first,) = [name for name in "abc" if steps(agents, name)]
    assert steps(agents, first).count("install") == 2
    assert steps(agents, first).count("undrain") == 1  # only with what it had
    _, history, _ = await agents.ask("a", "history")
    assert {one["after"] for one in history["entries"]} <= {None, "1.0"}
    await agents.nothing_blocks("a")


# --- commands during a rollout --------------------------------------------------------------------


async def stands_at(agents, asked, name, step):
    """Wait until a node is at a step of its turn."""

    async def there():
        _, answer, _ = await agents.ask(asked, "upgrade", "status")
        members = answer["rollout"]["members"] if answer and answer["rollout"] else ()
        return any((one["name"], one["step"]) == (name, step) for one in members)

    await eventually(there)


async def test_an_abort_interrupts_a_hanging_step(agents):
    hangs = with_script(agents, "c", "verify", "sleep 300", first=True)
    await form(agents, "a", "b", "c", c=hangs)
    # One node keeps 1.0, whoever is master: else the acting version would rise.
    await agents.ask("b", "upgrade", "start", "2.0", "--skip", "a")
    await stands_at(agents, "b", "c", "verify")
    code, answer, said = await agents.ask("b", "upgrade", "abort", "--now", "--wait")
    assert (code, answer["last_rollout"]["outcome"]) == (ExitCode.NOT_SETTLED, "aborted"), said
    assert "verify failed: stopped by an operator" in (agents.directory / "c.log").read_text()
    installed = {name: one["installed"] for name, one in (await agents.members("b")).items()}
    assert "2.0" in installed.values()
    code, _, said = await agents.ask("b", "upgrade", "abort")
    assert code == ExitCode.REFUSED
    assert "peerupgrade rollback 1.0" in said
    code, _, said = await agents.ask("b", "upgrade", "abort", "--rollback")
    assert code == ExitCode.OK, said
    code, _, said = await agents.ask("b", "upgrade", "abort")
    assert (code, "being rolled back" in said) == (ExitCode.REFUSED, True)
    await stands_at(agents, "b", "c", "verify")
    code, _, said = await agents.ask("b", "upgrade", "skip", "c", "--now", "--wait")
    is_all_left_out = installed["b"] == "1.0"  # b comes before c, unless b is the master
    assert code == (ExitCode.NOT_SETTLED if is_all_left_out else ExitCode.OK), said
    assert {one["installed"] for one in (await agents.members("b")).values()} == {"1.0"}


async def test_output_of_commands_is_logged_without_secrets(agents, store):
    noisy = (
        r'printf "cannot fetch https://ann:hunter2@pypi/x, \033[31mtoken=hunter2\n";'
        " echo $PEERUPGRADE_TOKEN >&2; exit 1"
    )
    agents.settings["TOKEN"] = "hunter2-configured"
    ill = "sh -c 'echo password=hunter2 >&2; exit 1'"
    told = {
        "a": {"health_command": ill, "health_interval_s": "0.2"},
        "b": {"verify_command": f"sh -c '{noisy}'"},
    }
    await form(agents, "a", "b", **told)
    await agents.ask("b", "upgrade", "start", "2.0", "--skip", "a", "--wait")
    _, why, _ = await agents.ask("b", "why")
    assert "step_failed" in {one["code"] for one in why["blockers"]}
    _, history, _ = await agents.ask("b", "history")
    _, members, _ = await agents.ask("b", "members")
    logs = "".join((agents.directory / f"{name}.log").read_text() for name in "ab")
    assert "cannot fetch https://***@pypi/x" in logs
    assert "verify failed: verify_command failed with status 1" in logs
    everything = f"{why}{history}{members}{logs}"
    assert "token=***" in everything
    assert "password=***" in everything
    for unwanted in ("hunter2", "\x1b", "Traceback"):
        assert unwanted not in everything, unwanted


async def test_a_drained_node_returns_to_the_version_of_the_others(agents):
    late = {"labels": "upgrade=last"}
    await form(agents, "a", "b", "c", a=late, b=healthy_with(agents, "b", "1.0"), c=late)
    code, _, said = await agents.ask("a", "upgrade", "start", "2.0", *PAUSES, "--wait")
    assert code == ExitCode.NOT_SETTLED, said
    await agents.ask("a", "upgrade", "abort", "--wait")
    b = (await agents.members("a"))["b"]
    assert (b["installed"], b["state"], b["drained"]) == ("2.0", "unhealthy", True)
    code, plan, _ = await agents.ask("a", "upgrade", "plan", "1.0")
    assert (code, [one["name"] for one in plan["order"]]) == (ExitCode.OK, ["b"])
    code, _, said = await agents.ask("a", "upgrade", "start", "1.0", "--wait")
    assert code == ExitCode.OK, said
    b = (await agents.members("a"))["b"]
    assert (b["installed"], b["state"], b["drained"]) == ("1.0", "serving", False)
    await agents.nothing_blocks("a")


async def test_all_nodes_are_restarted_one_after_the_other(agents):
    """Nothing is installed, and the last upgrade can still be rolled back."""
    await form(agents, "a", "b", "c")
    code, answer, said = await agents.ask("a", "restart", "--soak", "0s", "--wait")
    assert (code, answer["last_task"]["outcome"]) == (ExitCode.OK, "done"), said
    for name in "abc":
        assert steps(agents, name) == ["drain", "restart", "verify", "undrain"]
    assert (await agents.members("a"))["c"]["installed"] == "1.0"
    _, history, _ = await agents.ask("a", "history", "--count", "1000")
    assert [one["kind"] for one in history["entries"]].count("turn given") == 3
    assert (await agents.ask("a", "upgrade", "abort", "--rollback"))[0] == ExitCode.REFUSED


async def test_a_command_runs_on_every_node_that_has_it(agents):
    tasks = {
        "task_commands": f"clean='sh -c \"echo $PEERUPGRADE_TASK >>{agents.directory}/cleaned\"'"
    }
    await form(agents, "a", "b", a=tasks)
    await agents.ask("a", "restart", "--task", "clean", "--soak", "0s")

    async def paused():
        _, answer, _ = await agents.ask("a", "upgrade", "status")
        return answer and answer["rollout"] and answer["rollout"]["pause"]

    pause = await eventually(paused)
    assert "this node has no task 'clean'" in pause["reason"]
    assert "drain" not in steps(agents, "b"), "it still serves"
    code, answer, said = await agents.ask("a", "upgrade", "skip", "b", "--wait")
    assert (code, answer["last_task"]["skipped"]) == (ExitCode.OK, ["b"]), said
    assert (agents.directory / "cleaned").read_text() == "clean\n"
    assert steps(agents, "a") == ["drain", "verify", "undrain"]


async def test_a_retry_runs_the_task_on_a_node_that_was_left_out_after_it_failed(agents):
    where = agents.directory
    (where / "patch").write_text(f"test -e {where}/$1.ready && touch {where}/$1.patched\n")
    (where / "a.ready").touch()
    tasks = {name: {"task_commands": f"patch='sh {where}/patch {name}'"} for name in "ab"}
    tasks["a"]["labels"] = "upgrade=last"
    await form(agents, "a", "b", **tasks)
    await agents.ask("a", "restart", "--task", "patch", "--failures", "1", "--soak", "1h")

    async def states_after_the_failure():
        rollout = (await agents.ask("a", "upgrade", "status"))[1]["rollout"]
        states = {member["name"]: member["state"] for member in rollout["members"]}
        return rollout["failed"] and states["b"] != "in_progress" and states

    assert await eventually(states_after_the_failure) == {"a": "waiting", "b": "skipped"}
    (where / "b.ready").touch()
    assert (await agents.ask("a", "upgrade", "retry", "b"))[0] == ExitCode.OK
    await agents.ask("a", "upgrade", "change", "--soak", "0s")
    assert (await eventually(lambda: ended(agents, "a")))["last_task"]["skipped"] == []
    assert sorted(path.stem for path in where.glob("*.patched")) == ["a", "b"]


@pytest.mark.trial
async def test_an_upgrade_can_be_rolled_back_after_a_restart_of_all_nodes(agents):
    await form(agents, "a", "b")
    await agents.ask("a", "hold", "--reason", "not yet")
    for command in (("upgrade", "start", "2.0"), ("restart",)):
        code, _, said = await agents.ask("a", *command, "--soak", "0s", "--wait")
        assert code == ExitCode.OK, said
    code, _, said = await agents.ask("a", "upgrade", "abort", "--rollback", "--wait")
    assert {one["installed"] for one in (await agents.members("a")).values()} == {"1.0"}, said


async def test_an_older_release_returns_after_a_completed_upgrade(agents):
    """With the steps of an upgrade, on one node after the other, and nothing is held afterwards."""
    await form(agents, "a", "b", "c")
    for command, version in (("upgrade start", "2.0"), ("rollback --yes", "1.0")):
        words = (*command.split(), version, "--soak", "0s", "--wait")
        code, answer, said = await agents.ask("a", *words)
        assert (code, answer["last_rollout"]["outcome"]) == (ExitCode.OK, "done"), said
        assert {one["installed"] for one in (await agents.members("a")).values()} == {version}
    for name in "abc":
        assert steps(agents, name) == 2 * list(STEPS)
    _, status, _ = await agents.ask("a", "status")
    assert (status["acting"], status["hold"], status["blocker_count"]) == ("1.0", None, 0)


@pytest.mark.parametrize("older", [False, pytest.param(True, marks=pytest.mark.trial)])
async def test_one_command_ends_a_paused_rollout_and_can_be_repeated(agents, request, older):
    if older:
        agents.releases = dict.fromkeys("ab", request.getfixturevalue("last_release"))
    await form(agents, "a", "b")
    await agents.ask("a", "upgrade", "start", "2.0", "--canary", "1", "--wait")
    back = ("rollback", "1.0", "--yes", "--now", "--wait")
    code, answer, said = await agents.ask("a", *back)
    assert (code, answer["last_rollout"]["outcome"]) == (ExitCode.OK, "rolled back"), said
    done = [steps(agents, name) for name in "ab"]
    code, _, said = await agents.ask("a", *back)
    assert code == ExitCode.OK, said
    assert [steps(agents, name) for name in "ab"] == done
    assert {one["installed"] for one in (await agents.members("a")).values()} == {"1.0"}
