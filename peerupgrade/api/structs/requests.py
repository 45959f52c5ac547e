"""Parameters of the endpoints, in the order of `api.endpoints`."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from peerupgrade.api.structs.base import Author, Line, Request, Text, VersionText
from peerupgrade.api.structs.strategy import StrategyChanges
from peerupgrade.core.model.partitions import PARTITIONS_MAX
from peerupgrade.core.model.rollout_kinds import NamedState

# --- the answering node ---------------------------------------------------------------------------


class OutputPage(Request, frozen=True, kw_only=True):
    """A request for the output of a node's program and upgrade steps.

    Attributes:
        after: The id of the last known line. Without it, the newest `count` lines are returned.
    """

    after: Annotated[int, Meta(ge=1, le=2**53)] | None = None
    count: Annotated[int, Meta(ge=1, le=1000)] = 100


class Notify(Request, frozen=True, kw_only=True):
    """A request to send a test message to the receivers of notifications.

    Attributes:
        text: The text of the message.
    """

    text: Line = "this is a test"
    by: Line


class SetAway(Request, frozen=True, kw_only=True):
    """A request to take the answering node out of service, or to return it to service.

    Attributes:
        away: True to stop serving, false to serve again.
    """

    away: bool


# --- pages for browsers ---------------------------------------------------------------------------


class GuidePage(Request, frozen=True, kw_only=True):
    """A request for one page of the guide.

    Attributes:
        topic: The name of the page.
        search: Words to look for in the whole guide. The results are shown instead of the page.
    """

    topic: Line
    search: Annotated[str, Meta(max_length=200)] = ""


# --- the cluster and its acting version -----------------------------------------------------------


HISTORY_PAGE_MAX = 10_000  # all that the store keeps


class HistoryPage(Request, frozen=True, kw_only=True):
    """A request for the latest changes in the cluster's history.

    Attributes:
        count: The maximum number of entries, newest first.
    """

    count: Annotated[int, Meta(ge=1, le=HISTORY_PAGE_MAX)] = 20


class RaiseOf(Request, frozen=True, kw_only=True):
    """A request for a chart of how quickly the nodes switched to a new acting version.

    Attributes:
        at_ms: The time of that switch, as in the response of `raises`. The default is the latest
            switch.
        width: The width of the picture in pixels.
    """

    at_ms: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    width: Annotated[int, Meta(ge=300, le=4000)] = 900


class NewerRecord(Request, frozen=True, kw_only=True):
    """A request for the acting version, which can wait until the state of the cluster changes.

    Attributes:
        wait: The `revision` of the previous response, a number that grows with each change. The
            response is sent once there is a newer one, or after `timeout_s`. Without it, the
            response is sent immediately.
        timeout_s: The maximum time to wait.
    """

    wait: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    timeout_s: Annotated[float, Meta(ge=0, le=300)] = 30.0


class Release(Author, frozen=True, kw_only=True):
    """A request to end holds of the acting version.

    Attributes:
        owner: Whose holds end. By default, those of `by` do. The holds of others always stay.
        allow_removed: If there is no hold, let hosts start with releases that were rolled back.
    """

    owner: Text = ""
    allow_removed: bool = False


class SetHold(Request, frozen=True, kw_only=True):
    """A request to keep the acting version from rising.

    Attributes:
        for_s: How long the version is held back. Without it, that lasts until an operator releases
            it.
    """

    by: Line
    reason: Line
    for_s: Annotated[float, Meta(gt=0, le=366 * 86400)] | None = None


class AddFreeze(Request, frozen=True, kw_only=True):
    """A request to add a freeze.

    Attributes:
        period: A range such as `2026-12-20..2027-01-04`, with times or a time zone if needed.
    """

    period: Line
    by: Line
    reason: Line


class RemoveFreeze(Request, frozen=True, kw_only=True):
    """A request to remove a freeze.

    Attributes:
        period: The period of the freeze to remove.
    """

    period: Line
    by: Line
    reason: Text = ""


# --- members --------------------------------------------------------------------------------------


class Versions(Request, frozen=True, kw_only=True):
    """A request to check whether a node with the installed version `version` would be admitted.

    Attributes:
        lowest_supported: The oldest version that this release can work with.
        changes: The release's setting `changes`, separated by commas, if it has that setting. The
            two versions are then names from this list, or "0".
    """

    version: VersionText
    lowest_supported: VersionText
    changes: str | None = None


class ExcludeMember(Request, frozen=True, kw_only=True):
    """A request to remove a dead member, so that the cluster no longer waits for it.

    Attributes:
        confirm_stopped: Whether the operator has checked that the member's process is stopped. A
            program that its agent did not run may still be serving after the agent has stopped.
    """

    name: Line
    by: Line
    reason: Line
    confirm_stopped: bool = False


class TakeSlot(Request, frozen=True, kw_only=True):
    """A request to take the slot of the node `name`.

    Attributes:
        budget: The number of nodes that may be down at the same time.
    """

    name: Line
    by: Line
    budget: Annotated[int, Meta(ge=1, le=1000)] = 1


class ReturnSlot(Request, frozen=True, kw_only=True):
    """A request to return the slot of the node `name`.

    Attributes:
        outcome: `up` (the node serves again), `unused` (it was not taken down) or `gone` (it will
            not return).
    """

    name: Line
    by: Line
    outcome: Literal["up", "unused", "gone"] = "up"


# --- shared data ----------------------------------------------------------------------------------


class ParkedKey(Request, frozen=True, kw_only=True):
    """A request to show a record that could not be converted, or that was `skipped` for that."""

    collection: Line
    key: Text
    skipped: bool = False


class DeleteOrphaned(Request, frozen=True, kw_only=True):
    """A request to delete the records of a collection that no member can read.

    Attributes:
        formats: The formats whose records to delete. Without any, the request is only a preview.
    """

    collection: Line
    formats: tuple[Line, ...] = ()
    by: Line


class ResolveParked(Request, frozen=True, kw_only=True):
    """A request to retry, skip or delete records that could not be converted to a new format.

    Attributes:
        key: The key of one record, or empty for all such records of the collection.
        action: `retry` converts them again, `skip` sets them aside unconverted, `delete` removes
            them.
        skipped: With `retry`, bring back skipped records instead, unless their key exists again or
            no member reads their format. With `delete`, delete skipped records instead.
        lossy: With `retry`, the fields that any record of the collection may lose in the present
            conversion.
    """

    collection: Line
    key: Text = ""
    action: Literal["retry", "skip", "delete"]
    by: Line
    skipped: bool = False
    lossy: tuple[Line, ...] = ()


class RunMigration(Request, frozen=True, kw_only=True):
    """A request to run a migration that was missed, or whose work was lost.

    Attributes:
        version, name: The version and the name of the migration, as `/v1/why` shows them.
    """

    version: VersionText
    name: Line
    by: Line
    reason: Text = ""


class SkipMigration(Request, frozen=True, kw_only=True):
    """A request to let a migration that fails or waits count as finished.

    Attributes:
        version, name: The version and the name of the migration, as `/v1/why` shows them.
    """

    version: VersionText
    name: Line
    by: Line
    reason: Text = ""


class ChangePartitions(Request, frozen=True, kw_only=True):
    """A request to change the number of parts (partitions) into which shared data is split.

    Attributes:
        partitions: The new number of partitions.
    """

    partitions: Annotated[int, Meta(ge=1, le=PARTITIONS_MAX)]
    by: Line
    reason: Text = ""


# --- rollouts and downgrades ----------------------------------------------------------------------

SAMPLE, SAMPLE_MAX = 1000, 100_000
_CURSOR = r"^(@\d+\.\d+\.\d+:)?[\w,-]*$"  # see `core/data/partition_requests.py`
_SampleSize = Annotated[
    int, Meta(ge=1, le=SAMPLE_MAX, description="Records to convert of each collection.")
]


class NamedRollout(Request, frozen=True, kw_only=True):
    """The rollout that the sender of a command has seen.

    If the cluster has moved on since, the command is refused by the rule `other_rollout`.

    Attributes:
        id: The id of `rollout` in `/v1/upgrade`, or else of `last_rollout`; empty without either.
        state: `running`, `rolling_back` or `ended`.
    """

    id: Text
    state: NamedState


class RolloutOrder(Author, frozen=True, kw_only=True):
    """A request that names the operator, and optionally a reason and the rollout that is meant."""

    rollout: NamedRollout | None = None


class PauseUpgrade(RolloutOrder, frozen=True, kw_only=True):
    """A request to pause the rollout. Its operator and reason are shown while the pause lasts."""

    reason: Line


class Rehearse(Request, frozen=True, kw_only=True):
    """A request to convert a sample of the shared data as a trial, without writing.

    Attributes:
        version: The version whose formats are tried.
    """

    version: VersionText
    sample: _SampleSize = SAMPLE


class RehearsePart(Request, frozen=True, kw_only=True):
    """A request to convert the next records of a collection as a trial, for a few seconds.

    Attributes:
        version: The version whose formats are tried. It may be older than the acting version.
        cursor: The cursor from the previous response; empty to begin.
        within_s: The seconds after which the trial ends for good, even between two cursors.
    """

    version: VersionText
    collection: Line
    cursor: Annotated[str, Meta(max_length=1000, pattern=_CURSOR)] = ""
    within_s: Annotated[float, Meta(ge=0)] | None = None


class PictureSize(Request, frozen=True, kw_only=True):
    """A request for a chart of each node's steps in the latest rollout.

    Attributes:
        width: The width of the picture in pixels.
    """

    width: Annotated[int, Meta(ge=300, le=4000)] = 1000


class PlanUpgrade(Request, frozen=True, kw_only=True):
    """A request to work out what an upgrade would do, without starting it.

    Attributes:
        version: The version to install on every node.
        lowest_supported: The oldest version that the new one supports. By default, this is taken
            from nodes that already have the new version.
        skip: The names of nodes to leave out.
        sample: The number of records from each collection of shared data to convert as a trial.
        strategy: The options of the upgrade, such as how many nodes may be down at a time.
    """

    version: VersionText
    lowest_supported: Text | None = None
    skip: tuple[Line, ...] = ()
    sample: _SampleSize = SAMPLE
    strategy: StrategyChanges | None = None


class StartUpgrade(Request, frozen=True, kw_only=True):
    """A request to start a rollout, which installs `version` on one node after the other.

    Attributes:
        prepare_only: End once every node has run the step `prepare`, such as a download, and take
            no node down.
    """

    version: VersionText
    by: Line
    reason: Text = ""
    lowest_supported: Text | None = None
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None
    prepare_only: bool = False


class StartTask(Request, frozen=True, kw_only=True):
    """A request to run a task, such as a restart, on one node after the other.

    Nothing is installed.

    Attributes:
        task: `restart`, or a name in the setting `task_commands` of the nodes.
        skip: The names of nodes to leave out.
        strategy: The same options as for an upgrade, except those about its version.
    """

    by: Line
    task: Line = "restart"
    reason: Text = ""
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None


class ChangeUpgrade(Request, frozen=True, kw_only=True):
    """A request to change options of the rollout in progress, such as its pace.

    Attributes:
        strategy: The options to change; the others keep their value.
    """

    by: Line
    reason: Text = ""
    strategy: StrategyChanges | None = None


class RetryNode(Request, frozen=True, kw_only=True):
    """A request to repeat the failed upgrade step of one node.

    Attributes:
        name: The name of the node whose step failed.
        unprepared: In a rollback whose step `prepare` has failed, install what is on the node's
            disk. Only a version probe checks that this is the older release.
    """

    name: Line
    by: Line
    reason: Text = ""
    unprepared: bool = False
    rollout: NamedRollout | None = None


class SkipNode(Request, frozen=True, kw_only=True):
    """A request to leave the node `name` out of the rollout in progress.

    Attributes:
        now: Stop the node's running upgrade step instead of waiting for its end.
        as_is: Let the node return with whatever its failed install step has left.
    """

    name: Line
    by: Line
    reason: Text = ""
    now: bool = False
    as_is: bool = False
    rollout: NamedRollout | None = None


class AbortUpgrade(Request, frozen=True, kw_only=True):
    """A request to abort the rollout in progress.

    Attributes:
        rollback: Return every node to the last good release.
        now: Stop the nodes' running upgrade steps instead of waiting for their end.
        version: Abort only an upgrade to this version. If there is none, or nothing is left to do,
            the request is refused by the rule `nothing_to_abort`.
        owner: With `version`, abort the upgrade only if this operator has started it.
    """

    by: Line
    reason: Text = ""
    rollback: bool = False
    now: bool = False
    version: VersionText | None = None
    owner: Text = ""
    rollout: NamedRollout | None = None


class Downgrade(Request, frozen=True, kw_only=True):
    """The parameters of a return to an older version.

    Attributes:
        version: The acting version to return to.
        install: Also install that version on every node, one after the other. During a rollout,
            this rolls it back, if `version` is the last good release.
        now: Stop the running steps of that rollout instead of waiting for their end.
        skip: The names of nodes on which `install` installs nothing.
        strategy: The options for installing it, such as how many nodes may be down at a time.
        convert_back: Convert records in newer formats back. One that would lose a field is parked.
            The older release serves only afterwards.
        allow_unknown: Install the release even if the cluster has no record of it.
    """

    version: VersionText
    install: bool = False
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None
    now: bool = False
    convert_back: bool = False
    allow_unknown: bool = False


class Rollback(Request, frozen=True, kw_only=True):
    """The parameters of a rollback. The node chooses how the cluster goes back.

    Attributes:
        version: The release to return to. The default is the last good one.
        now: Stop the running steps of a rollout instead of waiting for their end.
        skip: The names of nodes on which nothing is installed.
        strategy: The options for installing it, such as how many nodes may be down at a time.
        convert_back: Convert records in newer formats back. One that would lose a field is parked.
        allow_unknown: Install the release even if the cluster has no record of it.
    """

    version: VersionText | None = None
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None
    now: bool = False
    convert_back: bool = False
    allow_unknown: bool = False


class PlanRollback(Rollback, frozen=True, kw_only=True):
    """A request to check what a rollback would do.

    Attributes:
        sample: With `convert_back`, how many records of each collection to convert as a trial. To
            try all, give 0, and use `/v1/data/rehearse`.
    """

    sample: Annotated[int, Meta(ge=0, le=SAMPLE_MAX)] = SAMPLE


class StartRollback(Rollback, frozen=True, kw_only=True):
    """An order to return to an older release.

    It needs the scope `admin`, unless it only rolls the running rollout back, without options.

    Attributes:
        lossy: With `convert_back`, the fields that records may lose, for each collection.
    """

    by: Line
    reason: Text = ""
    lossy: dict[Line, tuple[Line, ...]] = msgspec.field(default_factory=dict)
    rollout: NamedRollout | None = None


class PlanDowngrade(Downgrade, frozen=True, kw_only=True):
    """A request to check whether the cluster can return to an older version.

    Attributes:
        sample: With `convert_back`, how many records of each collection to convert as a trial. To
            try all, give 0, and use `/v1/data/rehearse`.
        job_keys: Has no effect. The command line of 0.6.0 sends it.
    """

    sample: Annotated[int, Meta(ge=0, le=SAMPLE_MAX)] = SAMPLE
    job_keys: bool = False


class StartDowngrade(Downgrade, frozen=True, kw_only=True):
    """A request to lower the acting version to `version`, and perhaps to install that release.

    Attributes:
        lossy: With `convert_back`, the fields that records may lose, for each collection.
    """

    by: Line
    reason: Text = ""
    lossy: dict[Line, tuple[Line, ...]] = msgspec.field(default_factory=dict)
