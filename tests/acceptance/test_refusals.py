"""Real nodes refuse a command or a start, and an operator does what the refusal has printed.

Agents run in processes of their own. Nodes that need a program run in this one.
"""

import re
import shlex
import shutil
import signal

import pytest

from peerupgrade import cli
from peerupgrade.adapters.redis.keys import Keys, partition_names
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.raising.repartition import ChangePartitions
from peerupgrade.errors import ExitCode, RefusedError
from tests.acceptance.test_mixed_releases import acts_at
from tests.acceptance.test_remedies import Stepping, Switching, with_notes
from tests.acceptance.test_rollout_remedies import Probed, Turns, rolls
from tests.runtime.collections.conftest import register_1, register_2
from tests.support.operator_client import operator_client
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio

PERIOD = "2091-01-01..2091-01-02"


class Operator:
    """Gives commands to node a."""

    def __init__(self, agents):
        self.agents, self.errors = agents, []

    async def _ask(self, command, node):
        self.errors.clear()
        code, _, said = await self.agents.ask(node, *shlex.split(command))
        return code, said.replace(f" --node {node}", "")

    async def is_refused(self, command, rule, advice, node="a"):
        code, said = await self._ask(command, node)
        assert code == ExitCode.REFUSED, said
        assert self.errors[0].rule == rule, said
        assert advice in said
        return said

    async def runs(self, command, node="a"):
        code, said = await self._ask(command, node)
        assert code == ExitCode.OK or (command, code) == ("why", ExitCode.NOT_SETTLED), said

    async def repeats(self, command, until=None):
        """Repeat a command until it succeeds, or until its refusal has these words."""

        async def is_over():
            code, said = await self._ask(command, "a")
            return until in said if until else code == ExitCode.OK

        await eventually(is_over)


@pytest.fixture
def operator(agents, monkeypatch):
    made, report = Operator(agents), cli._report_error
    monkeypatch.setattr(
        cli, "_report_error", lambda error: made.errors.append(error) or report(error)
    )
    return made


# --- agents ---------------------------------------------------------------------------------------


async def test_a_command_that_has_nothing_to_act_on(agents, operator):
    agents.start("a", bootstrap_expect="2")
    await eventually(lambda: agents.members("a"))
    await operator.is_refused("upgrade start 2.0", Rule.FORMING, "peerupgrade why")
    assert "start 1 more" in await agents.shown("a", "why")
    agents.start("b", bootstrap_expect="2")
    await acts_at(agents, "a", "1.0")
    for command, rule, advice in (
        (f"freeze remove {PERIOD}", Rule.NO_FREEZE, "freeze list"),
        ("data resume", Rule.NO_PAUSE, "status"),
        ("slot return a", Rule.NO_SLOT, "members"),
        ("data skip-migration 2.0 fill --reason x", Rule.NO_MIGRATION, "why"),
    ):
        await operator.is_refused(command, rule, f"peerupgrade {advice}")
        await operator.runs(advice)


async def test_a_wrong_argument(agents, operator):
    await agents.form("a")
    agents.install("a", "2.0")
    await acts_at(agents, "a", "2.0")
    await agents.nothing_blocks("a")
    for command, rule, advice, wrong, right in (
        (
            "freeze add {} --reason x",
            Rule.PERIOD_OVER,
            "check its dates",
            "2021-01-01..2021-01-02",
            PERIOD,
        ),
        ("downgrade start {}", Rule.NOT_LOWER, "use a version older than 2.0", "2.0", "1.0"),
        ("data repartition {}", Rule.SAME_PARTITIONS, "give another number", "1", "2"),
        ("slot take a --by {}", Rule.NAME_OF_ROLLOUT, "give another name", "'rollout 1.2'", "ann"),
    ):
        await operator.is_refused(command.format(wrong), rule, advice)
        await operator.runs(command.format(right))


async def test_slots(agents, operator):
    await agents.form("a", "b")
    await operator.repeats("slot take b --by ann")
    await operator.is_refused("slot take b --by bob", Rule.SLOT_TAKEN, "members shows the owner")
    assert "ann" in await agents.shown("a", "members")
    await operator.is_refused("slot take a --by bob", Rule.BUDGET_SPENT, "wait until they")
    await operator.is_refused(
        "slot return b --by ann", Rule.SLOT_IN_USE, "add --unused if it is up"
    )
    await operator.runs("slot return b --by ann --unused")
    await operator.repeats("slot take a --by bob")


async def test_a_node_that_is_not_the_master(agents, operator):
    await agents.form("a", "b", lock_ttl_s="30")
    master = (await agents.ask("a", "status"))[1]["master"]
    (other,) = {"a", "b"} - {master}
    await operator.is_refused("master resign", Rule.NOT_MASTER, f"--node {master}", other)
    await operator.runs("master resign", master)


@pytest.mark.parametrize(("lease_s", "rule"), [("0", Rule.MAY_BE_ALIVE), ("600", Rule.LEASE_RUNS)])
async def test_the_exclusion_of_a_node_that_runs(agents, operator, lease_s, rule):
    await agents.form("a")  # a new cluster would wait for as long as a lease lasts
    agents.start("b", lease_s=lease_s)
    await agents.formed("a", "b")
    await operator.is_refused("exclude b --reason x", rule, "add --confirm-stopped")
    agents.signal("b", signal.SIGKILL)
    await operator.runs("exclude b --reason x --confirm-stopped")


async def test_a_dead_host_beside_a_restarted_store(agents, operator, store):
    await agents.form("a", "b")
    agents.signal("b", signal.SIGKILL)
    await store.stop()
    await store.start()
    advice = "exclude b --confirm-stopped --reason gone"
    await operator.repeats("upgrade start 2.0", until=advice)
    await operator.is_refused("upgrade start 2.0", Rule.UNVERIFIED, advice)
    await operator.runs(advice)
    await operator.repeats("upgrade start 2.0")


# --- rollouts -------------------------------------------------------------------------------------


async def step_has_failed(walk):
    program = Turns("verify", OSError("no orders"))
    await rolls(walk, b=program)
    await walk.blocked("step_failed", "b")
    program.fixed.set()


async def node_is_unhealthy(walk):
    program = Probed()
    await rolls(walk, "--soak", "1h", b=program)
    await walk.blocked("soaking", "")
    program.ill = True
    await walk.blocked("unhealthy_after", "b", "upgrade resume")


async def step_hangs(walk):
    program = Turns("drain")
    await rolls(walk, b=program)
    await program.reached.wait()


async def was_aborted(walk):
    await step_hangs(walk)
    await walk.command("upgrade", "abort")


async def was_skipped(walk):
    await step_hangs(walk)
    await walk.command("upgrade", "skip", "b")


async def was_deployed_by_hand(walk):
    await walk.form("a", "b", register=Turns().register)
    await walk.again("b", "2.0", Turns().register)
    await walk.blocked("older_version", "a")


@pytest.mark.parametrize(
    ("situation", "command", "rule", "advice"),
    [
        (step_has_failed, "upgrade resume", Rule.TURN_STOPPED, "upgrade retry b"),
        (step_has_failed, "upgrade start 2.1", Rule.ROLLOUT_UNDER_WAY, "why"),
        (node_is_unhealthy, "upgrade resume", Rule.UNHEALTHY, "rollback 1.0"),
        (step_hangs, "upgrade resume", Rule.NO_PAUSE, "why"),
        (step_hangs, "upgrade retry b", Rule.NOTHING_TO_RETRY, "upgrade status"),
        (step_hangs, "rollback 0.9 --yes", Rule.ROLLOUT_UNDER_WAY, "rollback 1.0"),
        (was_aborted, "upgrade pause --reason x", Rule.ABORTED, "upgrade abort --now"),
        (was_skipped, "upgrade skip b", Rule.SKIPPED, "upgrade skip b --now"),
        (was_deployed_by_hand, "upgrade abort --rollback", Rule.NO_ROLLOUT, "rollback 1.0"),
        (was_deployed_by_hand, "rollback 0.9 --yes", Rule.UPGRADE_UNDER_WAY, "rollback 1.0"),
    ],
)
async def test_the_printed_command_is_accepted(walk, operator, situation, command, rule, advice):
    await situation(walk)
    said = await operator.is_refused(command, rule, advice)
    assert re.search(r"peerupgrade (\w.*)", said)[1].startswith(advice), said
    await operator.runs(f"{advice} --yes" if advice.startswith("rollback") else advice)


async def test_a_hotfix_during_a_rollback_whose_release_fails(walk, operator):
    program = Turns(error=OSError("no such column"))
    await walk.form("a", "b", "c", register=program.register)
    await operator.runs("upgrade start 2.0 --bake 1h")
    await walk.blocked("baking", "", "bake end")
    program.at = "verify"
    await operator.runs("rollback 1.0 --yes")
    await walk.blocked("rollout", "", "see the other reasons")
    said = await operator.is_refused(
        "upgrade start 2.1", Rule.ROLLOUT_UNDER_WAY, "end the rollback"
    )
    for command in re.findall(r"peerupgrade (upgrade skip [a-c ]+)", said):
        await operator.runs(command)
    await walk.freed("rollout")
    installed = sorted(str(node.status().installed) for node in walk.nodes.values())
    assert installed == ["1.0", "2.0", "2.0"]
    program.fixed.set()
    await operator.runs("upgrade start 2.1")
    await walk.data_is("2.1")


async def test_a_rollout_of_containers(walk, operator):
    container = {"ephemeral": True, "on_stop": "leave", "bake_s": 0}
    await walk.form("a")
    await operates(walk, "b", **container)
    walk.nodes["a"].installed_changed("2.0")
    await walk.blocked("older_version", walk.nodes["b"].status().name)
    await operator.is_refused("upgrade start 2.0", Rule.EPHEMERAL, "with the platform")
    await operates(walk, "c", "2.0", **container)
    await walk.stop("b")
    await walk.data_is("2.0")


# --- downgrades and shared data -------------------------------------------------------------------


async def test_records_that_are_too_new(walk, operator):
    await walk.form("a", installed="2.0", register=register_2, lowest_supported="1.0")
    notes = walk.nodes["a"].collection("notes")
    await notes.put("one", {"text": "x", "words": 1})
    await walk.nodes["a"].wait_settled("2.0")
    await operator.is_refused("downgrade start 1.0", Rule.NEWER_DOCUMENTS, "add --convert-back")
    await operator.runs("downgrade start 1.0 --convert-back --wait")
    assert (await notes.get("one")).format == "1.0"


async def test_a_release_that_does_not_support_the_older_version(walk, operator):
    await walk.form("a", installed="2.0", lowest_supported="2.0")
    await walk.nodes["a"].wait_settled("2.0")
    advice = "install a version on a that supports 1.0"
    await operator.is_refused("downgrade start 1.0", Rule.LOWEST_ABOVE_TARGET, advice)
    await walk.again("a", "2.0", lowest_supported="1.0")
    await operator.repeats("downgrade start 1.0")


async def test_a_migration_that_has_run(walk, operator):
    program = Stepping("migration")
    program.fixed.set()
    await walk.form("a", register=program.register)
    walk.nodes["a"].installed_changed("2.0")
    advice = "upgrade to a version that fixes 2.0"
    await walk.data_is("2.0")
    await operator.agents.nothing_blocks("a")
    await operator.is_refused("downgrade start 1.0", Rule.HOOK_HAS_RUN, advice)
    await walk.again("a", "2.1", program.register)
    await walk.data_is("2.1")


async def test_a_member_that_is_older_still(walk, operator):
    await walk.form("a", "b", installed="3.0", lowest_supported="1.0")
    await walk.nodes["a"].wait_settled("3.0")
    walk.nodes["b"].installed_changed("1.0")
    await walk.blocked("suspended", "b")
    advice = "install 2.0 or newer on b"
    await operator.is_refused("downgrade start 2.0", Rule.INSTALLED_BELOW_TARGET, advice)
    walk.nodes["b"].installed_changed("2.0")
    await operator.repeats("downgrade start 2.0")


async def test_a_member_that_has_not_switched(walk, operator):
    await walk.form("a", installed="2.0", lowest_supported="1.0")
    await walk.start("b", "2.0", Switching().register, lowest_supported="1.0")
    await walk.blocked("not_confirmed", "b")
    await operator.is_refused("downgrade start 1.0", Rule.NOT_SETTLED, "start it again")
    await walk.crash("b")
    await walk.start("b", "2.0", lowest_supported="1.0")
    await operator.repeats("downgrade start 1.0")


async def test_a_downgrade_that_a_member_has_not_confirmed(walk, operator):
    await walk.form("a", installed="3.0", lowest_supported="1.0")
    await (await walk.start("b", "3.0", lowest_supported="1.0")).wait_operating()
    await walk.confirmed("b")
    await walk.crash("b")
    await operator.repeats("downgrade start 2.0")
    await walk.blocked("hold", "")
    older = await walk.start("c", "2.0", lowest_supported="1.0")
    await walk.blocked("suspended", "c", "it serves once all members have confirmed", asked="c")
    assert older.status().rule == Rule.DOWNGRADE_UNCONFIRMED
    await walk.start("b", "3.0", lowest_supported="1.0")
    await older.wait_operating()


async def test_a_downgrade_that_no_master_has_decided(walk, operator):
    await walk.form("b", installed="2.0", lowest_supported="1.0", lock_ttl_s=600)
    node = await walk.start("a", "2.0", lowest_supported="1.0")
    await node.wait_settled("2.0")
    await walk.confirmed("a")
    await walk.crash("b")
    await node.operations.run_command(RequestDowngrade(parse_version("1.0"), "ann"))
    command = "data repartition 2"
    await operator.is_refused(command, Rule.DOWNGRADE_UNDER_WAY, "wait a moment for the master")
    async with operator_client(walk.server.url) as client:
        assert await client.delete(Keys(walk.name).lock)  # as if its time were over
    await walk.start("b", "2.0", lowest_supported="1.0")
    await operator.repeats(command)


async def test_records_that_are_being_moved(walk, operator):
    await walk.form("a")
    await (await walk.start("b")).wait_operating()
    await walk.crash("b")  # the move waits for its answer
    await walk.nodes["a"].operations.run_command(ChangePartitions(2, "ann"))
    await operator.is_refused("data repartition 3", Rule.REPARTITION_UNDER_WAY, "wait for its end")
    await walk.start("b")
    await operator.repeats("data repartition 3")


async def test_partitions_that_the_store_has_forgotten(walk, operator):
    await walk.form("a")
    forgotten = partition_names(walk.name, (await walk.record()).layout_of(2, 2))[0]
    async with operator_client(walk.server.url) as client:
        await client.copy(Keys(walk.name).record, Keys(forgotten).record)
    await operator.is_refused("data repartition 2", Rule.PARTITIONS_IN_USE, "give another number")
    await operator.runs("data repartition 3")


async def test_a_rehearsal_without_codecs(walk, operator):
    await walk.form("a", register=register_1)
    await walk.nodes["a"].collection("notes").put("one", "as it is")
    await (await walk.start("b", "2.0", register_2)).wait_operating()
    await operator.is_refused("upgrade rehearse 2.0", Rule.NO_CODECS, "--node b")
    await operator.runs("upgrade rehearse 2.0", "b")


# --- nodes that are not admitted ------------------------------------------------------------------


async def operates(walk, *node, **settings):
    await (await walk.start(*node, **settings)).wait_operating()


async def is_not_admitted(walk, rule, advice, name, *node, **settings):
    with pytest.raises(RefusedError, match=advice) as refused:
        await operates(walk, name, *node, **settings)
    assert refused.value.rule == rule
    await walk.stop(name)


async def test_another_version_scheme(walk):
    await walk.form("a")
    advice = "set version_scheme to pep440"
    await is_not_admitted(walk, Rule.OTHER_SCHEME, advice, "b", version_scheme="debian")
    await operates(walk, "b", version_scheme="pep440")


async def test_a_release_that_cannot_read_the_data(walk):
    await with_notes(walk, register_2, paused=True)
    await walk.blocked("converting", "notes")
    advice = "install a version that still supports 1.0"
    await is_not_admitted(walk, Rule.LOWEST_ABOVE_DATA, advice, "b", "2.0", lowest_supported="2.0")
    await operates(walk, "b", "2.0", lowest_supported="1.0")


async def test_an_old_release_during_a_probation(walk):
    await rolls(walk, "--probation", "1h")
    await walk.blocked("probation", "", "take it back")
    await is_not_admitted(walk, Rule.INSTALLED_BELOW_FLOOR, "install 2.0 or newer", "c")
    await operates(walk, "c", "2.0")


async def test_a_node_that_was_excluded(walk):
    await walk.form("a", "b")
    await walk.exclude("b")
    await walk.blocked("suspended", "b", "start b again: it is admitted as a new", asked="b")
    await (await walk.again("b", "1.0")).wait_operating()


async def test_a_node_that_is_ahead_of_a_restored_store(walk):
    await walk.form("a")
    await walk.stop("a")
    async with operator_client(walk.server.url) as client:
        saved = {key: await client.dump(key) for key in await client.keys()}
        await operates(walk, "b", "2.0")
        await walk.exclude("a")
        await walk.data_is("2.0")
        await walk.stop("b")
        await client.flushall()
        for key, value in saved.items():
            await client.restore(key, 0, value)
    await operates(walk, "a")
    await is_not_admitted(walk, Rule.LEFT_BEHIND, "delete the state directory of b", "b", "2.0")
    shutil.rmtree(walk.directory / "b")
    await operates(walk, "b", "2.0")
