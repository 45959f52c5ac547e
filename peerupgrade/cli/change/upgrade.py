"""Commands for rollouts: `upgrade start|status|change|pause|resume|retry|skip|abort`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.api.assessed import assessment_of, concerns_of
from peerupgrade.api.client import Client
from peerupgrade.api.outcome import Goal, goal_of, is_doing_it
from peerupgrade.api.structs.status import Assessment
from peerupgrade.api.structs.upgrade import Rollout, Upgrade, UpgradePlan
from peerupgrade.cli.change.each_node import send_for
from peerupgrade.cli.change.following import follow_rollout
from peerupgrade.cli.change.planning import ask_for_plan, plan_warnings
from peerupgrade.cli.change.queueing import Queue
from peerupgrade.cli.change.rollout_screen import print_rollout
from peerupgrade.cli.change.until_active import wait_until_active
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import NO_REASON, By, NotedReason, Reason, author, flag, option
from peerupgrade.cli.options.duration import Timeout
from peerupgrade.cli.options.strategy import (
    AS_IT_IS,
    UNCHANGED,
    ChangedStrategy,
    ChosenStrategy,
    NewVersion,
)
from peerupgrade.cli.options.target import (
    DEFAULT,
    NodeNames,
    Target,
    choose,
    connect,
    connect_for_verdict,
    next_poll,
)
from peerupgrade.cli.options.versions import is_same_build
from peerupgrade.cli.terminal.assessment import (
    print_as_messages,
    unchecked_lines,
)
from peerupgrade.cli.terminal.show import (
    print_message,
)
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutOutcome, RolloutPhase
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import (
    ConfigError,
    ExitCode,
    PeerUpgradeError,
    RefusedError,
    UnavailableError,
)

_Wait = Annotated[bool, flag("Wait for completion. Ctrl-C stops waiting, not the rollout.")]
_ON_REPETITION = (Rule.ROLLOUT_UNDER_WAY, Rule.NOTHING_TO_DO, Rule.EPHEMERAL)
_NOTHING_TO_END = (Rule.NOTHING_TO_ABORT, Rule.NOTHING_TO_ROLL_BACK)
_Now = Annotated[bool, flag("End the running step immediately instead of waiting for it.")]


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class NodeScope:
    """The options `--skip` and `--where`, which choose the nodes of a rollout."""

    skip: Annotated[tuple[str, ...], option("Node to leave out. Can be repeated.")] = ()
    where: Annotated[
        tuple[str, ...],
        option(
            "Upgrade only nodes with this label, or with zone=NAME. Can be repeated.",
            metavar="LABEL=VALUE",
        ),
    ] = ()

    async def left_out(self, client: Client) -> tuple[str, ...]:
        """Name the nodes that `--skip` and `--where` leave out, or raise `ConfigError`."""
        if not self.where:
            return self.skip
        wanted = [condition.partition("=") for condition in self.where]
        if not all(label and equals for label, equals, _ in wanted):
            raise ConfigError(f"--where is {' '.join(self.where)!r}", hint="give LABEL=VALUE")
        others = []
        members = (await client.members()).members
        for member in members:
            labels = {"zone": member.zone, **member.labels}
            if any(labels.get(label) != value for label, _, value in wanted):
                others.append(member.name)
        if len(others) == len(members):
            raise ConfigError(
                f"no node has {' and '.join(self.where)}",
                hint="peerupgrade members -o json shows their labels",
            )
        return tuple(dict.fromkeys((*self.skip, *others)))


_ALL_NODES = NodeScope()


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class RolloutScope(NodeScope):
    """The options that choose which nodes to upgrade, plus `--lowest-supported`."""

    lowest_supported: Annotated[
        str | None,
        option(
            "Oldest version that the new version supports.", "as reported by nodes that have it"
        ),
    ] = None


ALL_NODES = RolloutScope()


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class StartScope(RolloutScope):
    """The options of `peerupgrade upgrade start` other than its version and strategy."""

    prepare_only: Annotated[
        bool, flag("End once every node has the version ready. None is taken down.")
    ] = False
    queue: Annotated[
        bool, flag("Wait for another rollout to end, instead of being refused. Implies --wait.")
    ] = False


_START_ALL = StartScope()


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class Control(Target):
    """Options of the commands that start or control a rollout, and can wait for its end."""

    reason: NotedReason = ""
    wait: _Wait = False
    timeout: Timeout = None
    by: By = None

    @property
    def waits(self) -> bool:
        """True if the command waits for the end of the rollout."""
        return self.wait or self.timeout is not None

    async def finish(
        self,
        client: Client,
        upgrade: Upgrade,
        message: str,
        goal: Goal | None = None,
    ) -> int:
        """Print a command's result or, with `--wait`, follow the rollout; return the exit code.

        `message` is the result to print, and `upgrade` is the node's response to the command.
        `goal` says which rollout to follow; by default, that is the one that the response names.
        """
        if self.waits:
            print_message(message)
            wait = NodeWait(self, client, self.timeout)
            return await follow_rollout(goal or goal_of(upgrade), self, wait, upgrade)
        self.print_outcome(client, message)
        return ExitCode.OK

    async def attach(
        self,
        client: Client,
        rule: str,
        version: str,
        left_out: Collection[str],
        *,
        prepare_only: bool = False,
    ) -> int | None:
        """Follow a rollout that a command with `--wait` tried to start a second time.

        This lets a pipeline repeat a command, although the cluster refuses it by `rule`. The other
        arguments describe what it asked for. Return the exit code, or None if the refusal stands.
        """
        if not self.waits or rule not in _ON_REPETITION:
            return None
        upgrade = await client.upgrade()
        if upgrade.live is False:  # the refusal may concern a rollout that this report lacks
            raise UnavailableError(upgrade.note, hint="repeat the command")
        rollout = upgrade.rollout or upgrade.last_rollout
        if isinstance(rollout, Rollout):
            if not _is_same(version, left_out, prepare_only, rollout):
                return None
        # The node has said that nothing is left to do, but that also holds for a newer release.
        elif (
            rollout is None or rollout.version != version or rollout.outcome != RolloutOutcome.DONE
        ):
            return None
        message = f"the rollout to {version} is {'running' if upgrade.rollout else 'done'} already"
        return await self.finish(client, upgrade, message, Goal(rollout.id))

    async def finish_each(
        self,
        client: Client,
        names: Sequence[str],
        send: Callable[..., Awaitable[Upgrade]],
        result: str,
    ) -> int:
        """Send a request for each named node, print the results, and return the exit code.

        `result` is the text printed after each name, such as "is skipped". If a request is refused,
        the error is raised and no further one is sent. With `--wait`, the method then follows the
        rollout to its end, and the exit code says whether it has succeeded.
        """
        *others, last = distinct = list(dict.fromkeys(names))
        for name in others:
            await send_for(name, distinct, send)
            if not self.as_json:
                print_message(f"{name} {result}")
        return await self.finish(client, await send(name=last), f"{last} {result}")


DEFAULT_CONTROL = Control()


def _is_same(version: str, left_out: Collection[str], prepare_only: bool, rollout: Rollout) -> bool:
    """True if a running rollout is the one that a command would start."""
    only_prepares = rollout.kind is RolloutKind.PREPARATION
    return only_prepares == prepare_only and is_doing_it(rollout, version, left_out)


@command(
    "upgrade start",
    responds="start_upgrade",
    common="--wait --queue --budget --canary --soak --bake --on-unhealthy --cluster",
)
async def start(
    version: NewVersion,
    /,
    *,
    chosen: ChosenStrategy = AS_IT_IS,
    scope: StartScope = _START_ALL,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """Upgrade every node to a version, one after the other.

    Each node runs these steps: prepare, drain, install, restart, verify and undrain. The node's
    settings define the steps: see `peerupgrade settings`. Without an install command, the
    rollout waits until an operator has installed the version. A release that fails is rolled back;
    see --on-unhealthy. Unhealthy nodes go first, and so do nodes that have the release of an
    aborted rollout. The master is upgraded after all other nodes, and first hands its role to
    another node; only nodes with the label upgrade=last come later.

    It prints the warnings of `peerupgrade upgrade plan`, but does not stop for them.

    With --wait the exit code is 0 once the nodes have the version, and have switched to it unless
    `peerupgrade hold`, `peerupgrade freeze` or a skipped node prevents that. It is 5 if the rollout
    pauses, is aborted or rolled back, leaves out every node, or outlasts --timeout, and if a
    migration fails. If the same rollout is running or done, the command waits for that rollout
    instead of starting another.

    With --queue it first waits for any other rollout, even a paused one; --timeout includes that
    time. It then starts nothing, and exits with 3, if a node has a newer release, or if its own
    was rejected meanwhile. `peerupgrade guide rollouts` has the recipe for a pipeline.

    Examples:
        peerupgrade upgrade plan 2.0
        peerupgrade upgrade start 2.0 --wait
        peerupgrade upgrade start 2.0 --budget 25% --window "mon-fri 22:00-05:00"
        peerupgrade upgrade start 2.0 --canary 1 --bake 1h
    """
    client = connect(control)
    await client.upgrade()  # refuses a node whose rollout could not be followed
    queue = Queue(control, client, version, control.timeout) if scope.queue else None
    while True:
        try:
            return await _start(version, chosen, scope, control, queue)
        except RefusedError as refusal:
            if refusal.rule != Rule.ROLLOUT_UNDER_WAY:
                raise
            if queue is None:
                hint = f"{refusal.hint}; to start after it, add --queue"
                raise RefusedError(str(refusal.args[0]), rule=refusal.rule, hint=hint) from None
        await next_poll()  # another command has been quicker


async def _start(
    version: str, chosen: ChosenStrategy, scope: StartScope, control: Control, queue: Queue | None
) -> int:
    """Make one attempt to start a rollout, and return the exit code."""
    skip, plan = await scope.left_out(connect(control)), None
    is_same = partial(_is_same, version, skip, scope.prepare_only)
    if queue is not None and not await queue.wait(is_same):
        return ExitCode.NOT_SETTLED
    asked = choose(control)
    if not scope.prepare_only:  # which takes no node down
        with suppress(PeerUpgradeError):  # the start itself reports whatever forbids it
            plan = await ask_for_plan(asked, version, scope.lowest_supported, skip, chosen)
    if queue is not None:
        if not await queue.wait(is_same):  # a plan can take as long as a quick rollout
            return ExitCode.NOT_SETTLED
        asked = choose(control)
    client = asked.client
    following = control if queue is None else replace(control, wait=True, timeout=queue.time_left)
    try:
        upgrade = await client.start_upgrade(
            version=version,
            by=author(control.by),
            reason=control.reason,
            lowest_supported=scope.lowest_supported,
            skip=skip,
            strategy=chosen.given() or None,
            prepare_only=scope.prepare_only,
        )
    except RefusedError as refusal:
        code = await following.attach(
            client, refusal.rule, version, skip, prepare_only=scope.prepare_only
        )
        if code is None:
            raise
        return code
    assessment = assessment_of(upgrade)
    print_as_messages(_start_warnings(plan or UpgradePlan(warnings=upgrade.warnings), assessment))
    if not following.waits:  # otherwise the end of the rollout says it
        print_as_messages(unchecked_lines(assessment))
    return await following.finish(client, upgrade, f"the rollout to {version} started")


def _start_warnings(plan: UpgradePlan, assessment: Assessment) -> Iterator[tuple[str, str]]:
    """Yield all that `upgrade plan` would have warned of, or at least what the start has found."""
    yield from plan_warnings(plan, assessment)
    for concern in concerns_of(plan.blockers):
        yield "warning", f"the upgrade will wait, because {plain(concern.evidence)}"


@command("restart", responds="start_task", common="--task --skip --wait --budget --soak --cluster")
async def restart(
    *,
    task: Annotated[
        str,
        Parameter(help="Run this instead: a name in the setting task_commands of the nodes."),
    ] = "restart",
    chosen: ChosenStrategy = AS_IT_IS,
    scope: NodeScope = _ALL_NODES,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """Restart all nodes, one after the other, or run a command on each.

    Use it for a changed configuration or a new certificate. Every node is drained,
    restarted and checked, with the same care and the same options as in an upgrade.
    `peerupgrade upgrade pause`, `skip`, `retry`, `abort` and `status` control it.
    A node whose agent cannot restart its program waits until an operator has done so.

    Examples:
        peerupgrade restart --budget 25% --reason "new certificate" --wait
        peerupgrade restart --task reboot --soak 5m
    """
    client = connect(control)
    upgrade = await client.start_task(
        task=task,
        by=author(control.by),
        reason=control.reason,
        skip=await scope.left_out(client),
        strategy=chosen.given() or None,
    )
    return await control.finish(client, upgrade, f"the task {task!r} started")


@command(
    "upgrade change",
    responds="change_upgrade",
    common="--budget --soak --bake --on-unhealthy --cluster",
)
async def change(
    *,
    chosen: ChangedStrategy = UNCHANGED,
    reason: NotedReason = "",
    by: By = None,
    target: Target = DEFAULT,
) -> None:
    """Change the strategy of the rollout; options that are not given stay as set.

    The strategy consists of options such as how many nodes may be down at the same time.

    Examples:
        peerupgrade upgrade change --budget 2 --soak 30s
    """
    changes = chosen.given()
    if not changes:
        raise ConfigError(
            "no option to change",
            hint="give --budget, --soak or another one: peerupgrade upgrade change --help",
        )
    client = connect(target)
    await client.change_upgrade(by=author(by), reason=reason, strategy=changes)
    target.print_outcome(client, "the rollout is updated")


@command("upgrade status", responds="upgrade")
async def status(
    *,
    wait: _Wait = False,
    until_active: Annotated[
        str | None,
        option("Wait until this change or version is active on all nodes.", metavar="CHANGE"),
    ] = None,
    timeout: Timeout = None,
    target: Target = DEFAULT,
) -> int:
    """Show the progress of the rollout and the current step of each node.

    With --wait the command follows the rollout or task that is running or has ended last. The exit
    code is 0 if that succeeds, and 5 if it pauses, is aborted or rolled back, leaves out every
    node, or outlasts --timeout, and if a migration of the upgrade fails.

    If a platform such as Kubernetes deploys, there is no rollout, so use --until-active. The exit
    code is 0 once every node has opened the gate, and 5 if --timeout is over first.

    Examples:
        peerupgrade upgrade status
        peerupgrade upgrade status --until-active cents --timeout 20m
    """
    if until_active is not None:
        return await wait_until_active(target, until_active, timeout)
    client = connect_for_verdict(target)
    upgrade = await client.upgrade()
    if wait or timeout is not None:
        goal = Goal(goal_of(upgrade).rollout_id)
        return await follow_rollout(goal, target, NodeWait(target, client, timeout), upgrade)
    if not target.printed_json(client):
        print_rollout(upgrade)
    return ExitCode.OK


@command("upgrade pause", responds="pause_upgrade")
async def pause(*, reason: Reason = NO_REASON, by: By = None, target: Target = DEFAULT) -> None:
    """Pause the rollout; node upgrades that have started are finished.

    The exit code is also 0 if no rollout is under way, because then no node is taken down either.

    Examples:
        peerupgrade upgrade pause --reason "looking at n2"
    """
    client = connect(target)
    try:
        await client.pause_upgrade(by=author(by), reason=reason)
    except RefusedError as error:
        if error.rule != Rule.NO_ROLLOUT:
            raise
        await client.upgrade()  # the response for -o json
        target.print_outcome(client, "no rollout is under way, so there is nothing to pause")
    else:
        target.print_outcome(client, "the rollout is paused")


@command("upgrade resume", responds="resume_upgrade")
async def resume(*, control: Control = DEFAULT_CONTROL) -> int:
    """Resume a paused rollout.

    Examples:
        peerupgrade upgrade resume --wait
    """
    client = connect(control)
    upgrade = await client.resume_upgrade(by=author(control.by), reason=control.reason)
    return await control.finish(client, upgrade, "the rollout is resumed")


@command("upgrade retry", responds="retry_node")
async def retry(
    names: NodeNames = (),
    /,
    *,
    all_: Annotated[bool, flag("Retry on every node whose step has failed.")] = False,
    unprepared: Annotated[
        bool, flag("In a rollback, install what is on the disk if the prepare step has failed.")
    ] = False,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """Retry the failed or interrupted step on some nodes.

    If the rollout has left a node out because of that failure, the node is upgraded after all. A
    task, such as a restart, then runs on it again from the beginning.

    Use --unprepared only if the install step still finds the older release. One that copies
    whatever was prepared last would keep the newer code, and only a version probe notices that.

    Examples:
        peerupgrade upgrade retry n2
        peerupgrade upgrade retry --all
    """
    if bool(names) == all_:
        raise ConfigError("retry needs either names of nodes or --all", hint="give one of them")
    client = connect(control)
    send = partial(
        client.retry_node, by=author(control.by), reason=control.reason, unprepared=unprepared
    )
    names = names or await _failed_nodes(client)
    does = "installs what is on its disk, not checked" if unprepared else "retries the step"
    return await control.finish_each(client, names, send, does)


async def _failed_nodes(client: Client) -> tuple[str, ...]:
    """Name the nodes whose step has failed or was interrupted; raise `RefusedError` if none has."""
    rollout = (await client.upgrade()).rollout
    members = rollout.members if rollout is not None else ()
    failed = tuple(member.name for member in members if member.step_state in ("failed", "unknown"))
    if not failed:
        raise RefusedError(
            "no step has failed on any node",
            rule=Rule.NOTHING_TO_RETRY,
            hint="peerupgrade upgrade status shows the state of each node",
        )
    return failed


@command("upgrade skip", responds="skip_node")
async def skip_(
    names: NodeNames,
    /,
    *,
    now: _Now = False,
    as_is: Annotated[
        bool, flag("Let a node serve with what its failed install step has left.")
    ] = False,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """Leave nodes out of the rollout; they keep their installed versions.

    If a node is down, it comes back once its current step has ended. After a failed install step,
    it first installs its previous release again, unless you add --as-is.

    With --wait, the exit code says only whether the rollout has succeeded on the other nodes. If a
    skipped node still fails, the command warns, and `peerupgrade why` says what to do.

    Examples:
        peerupgrade upgrade skip n2 --reason "its disk is full"
        peerupgrade upgrade skip n2 n3 --now
    """
    client = connect(control)
    send = partial(client.skip_node, by=author(control.by), reason=control.reason, now=now)
    return await control.finish_each(client, names, partial(send, as_is=as_is), "is skipped")


@command("upgrade abort", responds="abort_upgrade")
async def abort(
    version: Annotated[
        str | None, option("Version whose upgrade is meant.", "the latest rollout of any kind")
    ] = None,
    /,
    *,
    rollback: Annotated[bool, flag("Return every node to the last good release.")] = False,
    mine: Annotated[bool, flag("Do nothing if another operator (--by) has started it.")] = False,
    now: _Now = False,
    control: Control = DEFAULT_CONTROL,
) -> int:
    """End the rollout; nodes that are down come back.

    Every node keeps its installed version; to go back, use `peerupgrade rollback VERSION --wait`.
    The acting version does not rise to an aborted release, even if every node has it.

    --rollback rolls back the current or last rollout to the last good release, and is refused once
    the acting version has risen.

    With a version, the command does nothing to any other rollout, and is safe to repeat. If it has
    nothing to do, it says why, and exits with 0. A pipeline should name its version and add --mine;
    see `peerupgrade guide rollouts`.

    With --wait the exit code is 0 after a complete rollback, and 5 after an abort without one.

    Examples:
        peerupgrade upgrade abort --reason "2.0 is too slow"
        peerupgrade upgrade abort 2.0 --now
    """
    if mine and version is None:
        raise ConfigError("--mine needs a version", hint="name it: upgrade abort VERSION --mine")
    client, by, reason = connect(control), author(control.by), control.reason
    try:
        answer = await client.abort_upgrade(
            version=version,
            owner=by if mine else "",
            by=by,
            reason=reason,
            rollback=rollback,
            now=now,
        )
    except RefusedError as refusal:
        if version is None or refusal.rule not in _NOTHING_TO_END:
            raise
        why = str(refusal.args[0])
        return await _abort_nothing(control, client, why, version if rollback else None)
    message = "the rollback started" if rollback else "the rollout is aborted"
    goal = Goal(goal_of(answer).rollout_id, rolls_back=rollback)
    return await control.finish(client, answer, message, goal)


async def _abort_nothing(control: Control, client: Client, why: str, unwanted: str | None) -> int:
    """Say why an abort has changed nothing; --wait follows a running rollback of `unwanted`."""
    upgrade, message = await client.upgrade(), f"nothing was changed: {why}"
    running = upgrade.rollout
    goes_back = running is not None and running.phase is RolloutPhase.ROLLING_BACK
    if (
        running
        and goes_back
        and unwanted
        and await is_same_build(client, running.version, unwanted)
    ):
        goal = Goal(running.id, rolls_back=True, for_any_cause=True)
        return await control.finish(client, upgrade, message, goal)
    control.printed_json(client)
    print_message(message)  # also beside JSON, which does not show that nothing has happened
    return ExitCode.OK
