"""Parameters of the endpoints, in the order of `api.endpoints`."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from peerupgrade.api.structs.base import Line, Request, Text, VersionText
from peerupgrade.api.structs.strategy import StrategyChanges
from peerupgrade.core.model.partitions import PARTITIONS_MAX

# --- the answering node ---------------------------------------------------------------------------


class OutputPage(Request, frozen=True, kw_only=True):
    """`after`: id of the last known line. Default: the newest `count` lines."""

    after: Annotated[int, Meta(ge=1, le=2**53)] | None = None
    count: Annotated[int, Meta(ge=1, le=1000)] = 100


class Notify(Request, frozen=True, kw_only=True):
    """`text`: of a test message."""

    text: Line = "this is a test"
    by: Line


class SetAway(Request, frozen=True, kw_only=True):
    """`away`: true to stop serving, false to serve again."""

    away: bool


# --- pages for browsers ---------------------------------------------------------------------------


class GuidePage(Request, frozen=True, kw_only=True):
    """`topic`: name of the page."""

    topic: Line


# --- the cluster and its acting version -----------------------------------------------------------


class HistoryPage(Request, frozen=True, kw_only=True):
    """`count`: maximum number of entries, newest first."""

    count: Annotated[int, Meta(ge=1, le=1000)] = 20


class RaiseOf(Request, frozen=True, kw_only=True):
    """A raise, and how to draw it.

    Attributes:
        at_ms: of the raise, as in the response of `raises`. Default: the latest one.
        width: in pixels.
    """

    at_ms: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    width: Annotated[int, Meta(ge=300, le=4000)] = 900


class NewerRecord(Request, frozen=True, kw_only=True):
    """Wait for a newer cluster record.

    Attributes:
        wait: revision that the caller knows. The response is sent once there is a newer one, or
            after `timeout_s`. Without it, the response is sent immediately.
        timeout_s: maximum time to wait.
    """

    wait: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    timeout_s: Annotated[float, Meta(ge=0, le=300)] = 30.0


class SetHold(Request, frozen=True, kw_only=True):
    """`for_s`: duration of the hold; without it, the hold lasts until it is released."""

    by: Line
    reason: Line
    for_s: Annotated[float, Meta(gt=0, le=366 * 86400)] | None = None


class AddFreeze(Request, frozen=True, kw_only=True):
    """`period`: such as `2026-12-20..2027-01-04`, with times or a time zone if needed."""

    period: Line
    by: Line
    reason: Line


class RemoveFreeze(Request, frozen=True, kw_only=True):
    """`period`: of the freeze."""

    period: Line
    by: Line
    reason: Text = ""


# --- members --------------------------------------------------------------------------------------


class Versions(Request, frozen=True, kw_only=True):
    """Installed version of a node, and the lowest version that it supports."""

    version: VersionText
    lowest_supported: VersionText


class ExcludeMember(Request, frozen=True, kw_only=True):
    """`confirm_stopped`: the operator has checked that the member's process is stopped."""

    name: Line
    by: Line
    reason: Line
    confirm_stopped: bool = False


class TakeSlot(Request, frozen=True, kw_only=True):
    """`budget`: number of nodes that may be down at the same time."""

    name: Line
    by: Line
    budget: Annotated[int, Meta(ge=1, le=1000)] = 1


class ReturnSlot(Request, frozen=True, kw_only=True):
    """`outcome`: `up` (the node operates again), `unused` (it was not taken down) or `gone`."""

    name: Line
    by: Line
    outcome: Literal["up", "unused", "gone"] = "up"


# --- shared data ----------------------------------------------------------------------------------


class ResolveParked(Request, frozen=True, kw_only=True):
    """Decide about parked records.

    Attributes:
        key: key of one record; empty: all parked records of the collection.
        action: `retry` converts them again, `skip` sets them aside unconverted, `delete` removes
            them.
    """

    collection: Line
    key: Text = ""
    action: Literal["retry", "skip", "delete"]
    by: Line


class ChangePartitions(Request, frozen=True, kw_only=True):
    """`partitions`: their new number."""

    partitions: Annotated[int, Meta(ge=1, le=PARTITIONS_MAX)]
    by: Line
    reason: Text = ""


# --- rollouts and downgrades ----------------------------------------------------------------------

SAMPLE, SAMPLE_MAX = 1000, 100_000
_SampleSize = Annotated[
    int, Meta(ge=1, le=SAMPLE_MAX, description="Records to convert of each collection.")
]


class Rehearse(Request, frozen=True, kw_only=True):
    """`version`: the version whose formats are tried."""

    version: VersionText
    sample: _SampleSize = SAMPLE


class PictureSize(Request, frozen=True, kw_only=True):
    """`width`: in pixels."""

    width: Annotated[int, Meta(ge=300, le=4000)] = 1000


class PlanUpgrade(Request, frozen=True, kw_only=True):
    """Describe an upgrade.

    Attributes:
        version: version to install on every node.
        lowest_supported: oldest version that it supports. Default: as reported by nodes that have
            it.
        skip: names of nodes to leave out.
        sample: records to convert from each collection in the rehearsal.
        strategy: options of the rollout.
    """

    version: VersionText
    lowest_supported: Text | None = None
    skip: tuple[Line, ...] = ()
    sample: _SampleSize = SAMPLE
    strategy: StrategyChanges | None = None


class StartUpgrade(Request, frozen=True, kw_only=True):
    """Start a rollout; see `PlanUpgrade` for the fields.

    Attributes:
        prepare_only: end once every node has prepared the version; none is taken down.
    """

    version: VersionText
    by: Line
    reason: Text = ""
    lowest_supported: Text | None = None
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None
    prepare_only: bool = False


class StartTask(Request, frozen=True, kw_only=True):
    """Run a task on every node, one after the other; nothing is installed.

    Attributes:
        task: `restart`, or a name in the setting `task_commands` of the nodes.
        skip: names of nodes to leave out.
        strategy: options as for an upgrade, except those about its version.
    """

    by: Line
    task: Line = "restart"
    reason: Text = ""
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None


class ChangeUpgrade(Request, frozen=True, kw_only=True):
    """`strategy`: options to change; the others keep their value."""

    by: Line
    reason: Text = ""
    strategy: StrategyChanges | None = None


class RetryNode(Request, frozen=True, kw_only=True):
    """`name`: name of the node whose step failed."""

    name: Line
    by: Line
    reason: Text = ""


class SkipNode(Request, frozen=True, kw_only=True):
    """`now`: stop the running step instead of waiting for its end."""

    name: Line
    by: Line
    reason: Text = ""
    now: bool = False


class AbortUpgrade(Request, frozen=True, kw_only=True):
    """End a rollout.

    Attributes:
        rollback: reinstall the previous version on every upgraded node.
        now: stop running steps instead of waiting for their end.
    """

    by: Line
    reason: Text = ""
    rollback: bool = False
    now: bool = False


class PlanDowngrade(Request, frozen=True, kw_only=True):
    """Describe a downgrade.

    Attributes:
        version: acting version to return to.
        install: also install it on every node, one after the other.
        skip: names of nodes that keep their software, with `install`.
        strategy: options of this rollout, except those about a newer version.
    """

    version: VersionText
    install: bool = False
    skip: tuple[Line, ...] = ()
    strategy: StrategyChanges | None = None


class StartDowngrade(PlanDowngrade, frozen=True, kw_only=True):
    """Start a downgrade; see `PlanDowngrade` for the fields."""

    by: Line
    reason: Text = ""
