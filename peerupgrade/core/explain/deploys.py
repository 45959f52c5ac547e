"""Sums up the history as a list of deploys: what was deployed, by whom, and how that ended.

Theory of operation: the store has no list of deploys, so one pass over the history, oldest entry
first, derives it. The history tells two stories, which overlap:

- **Orders.** An operator starts a rollout, a task or a downgrade, and "rollout ended" closes it.
  Only one runs at a time. A downgrade that installs nothing has no such entry, and ends when the
  acting version falls.
- **Releases.** The master notes that a member has a newer release ("upgrade began"), and later that
  the upgrade is complete or withdrawn. If no order accounts for that release, then a platform or an
  administrator has deployed it, and the history does not know who.

The second story has a gap: while one upgrade is unfinished, the master does not note the arrival of
a further release. That release is first named when it bakes or becomes active, so its start is not
known. The same goes for a deploy whose first entries the store has dropped.

Entries are stored as text, which every release since 0.6.0 writes alike. Entries of unknown kinds
are ignored. The start and the outcome never depend on the steps of a rollout, such as "turn given",
because a full history drops those first.
"""

# ruff: noqa: D102 - `HistoryEntry` of the HTTP API describes the fields of `Entry`

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import lru_cache
from typing import Protocol

from peerupgrade.core.model.history import HistoryKind, kind_of
from peerupgrade.core.model.notes import RollbackScope
from peerupgrade.core.model.rollout_kinds import RESTART, RolloutOutcome
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.errors import VersionError

_ENDED = re.compile(
    r"(?P<kind>upgrade|downgrade|preparation|task|restart)(?:(?: to| of)? (?P<subject>.+?))?"
    r"(?:, without (?P<left_out>.+))?, (?P<outcome>[a-z ]+)"
)
_INSTALLED = re.compile(r"(?:^|; )(\S+): ")  # as in "1.0: n1; 2.0: n2, n3", the oldest first
_OUTCOMES = frozenset(RolloutOutcome)


class Entry(Protocol):
    """The fields of a history entry from which deploys are derived."""

    @property
    def kind(self) -> str: ...
    @property
    def by(self) -> str: ...
    @property
    def at_ms(self) -> int | None: ...
    @property
    def before(self) -> str | None: ...
    @property
    def after(self) -> str | None: ...
    @property
    def inputs(self) -> str: ...


class DeployKind(StrEnum):
    """What a deploy does. A rollback removes a release that never became active."""

    UPGRADE = "upgrade"
    PREPARATION = "preparation"
    ROLLBACK = "rollback"
    DOWNGRADE = "downgrade"
    RESTART = "restart"
    TASK = "task"
    UNKNOWN = "unknown"  # a rollout that still runs, and whose start the store has dropped


class DeployOutcome(StrEnum):
    """How a deploy has ended, or where it stands."""

    RUNNING = "running"
    PAUSED = "paused"
    ROLLING_BACK = "rolling back"
    DONE = "done"
    PREPARED = "prepared"
    ABORTED = "aborted"
    ROLLED_BACK = "rolled back"
    WITHDRAWN = "withdrawn"  # the release has disappeared again, without any order
    SUPERSEDED = "superseded"  # another deploy began before this one had ended
    REFUSED = "refused"
    UNKNOWN = "unknown"  # the store has lost entries


@dataclass(slots=True, kw_only=True)
class Deploy:
    """One deploy. The struct of the same name in `api/structs/deploys.py` describes the fields."""

    kind: DeployKind
    started_at_ms: int
    acting_before: str | None
    version: str | None = None
    task: str | None = None
    by: str | None = None
    reason: str = ""
    was_ordered: bool = True
    has_known_start: bool = True
    ended_at_ms: int | None = None
    outcome: DeployOutcome = DeployOutcome.RUNNING
    stopped_by: str | None = None
    is_automatic_rollback: bool = False
    cause: str = ""
    left_out: str = ""
    became_active: bool = False
    was_undone: bool = False

    def end(self, outcome: DeployOutcome, at_ms: int | None) -> None:
        """Note the outcome. `at_ms` is None if the time of the end is not known."""
        self.outcome, self.ended_at_ms = outcome, at_ms

    @property
    def is_open(self) -> bool:
        """True if the deploy has not ended."""
        return self.outcome in (
            DeployOutcome.RUNNING,
            DeployOutcome.PAUSED,
            DeployOutcome.ROLLING_BACK,
        )


def deploys_in(history: Sequence[Entry]) -> list[Deploy]:
    """Return the deploys that a history tells of. Both have the newest first."""
    reader = _Reader()
    for entry in reversed(history):
        reader.read(entry)
    return reader.deploys[::-1]


@dataclass(slots=True)
class _Reader:
    """Collects deploys from history entries, which it is given oldest first.

    Attributes:
        _order: The latest order, until its rollout has ended. An order that seems to be over stays
            here, because a later entry may show that it has a rollout, which goes on.
        _upgrades: The upgrades since the cluster last had a single release, by `_key`.
        _active: The upgrades that have made a version the acting one, by `_key`.
        _lowered: The time at which `_order` has lowered the acting version.
        _leftover: The key of the release that members still had after the latest downgrade.
    """

    deploys: list[Deploy] = field(default_factory=list)
    _order: Deploy | None = None
    _has_seen_order: bool = False
    _is_rolling_back: bool = False
    _upgrades: dict[str, list[Deploy]] = field(default_factory=dict)
    _active: dict[str, list[Deploy]] = field(default_factory=dict)
    _lowered: int | None = None
    _leftover: str | None = None

    def read(self, entry: Entry) -> None:
        kind = _kind_of(entry.kind)
        self._read_order(kind, entry)
        self._read_release(kind, entry)

    # --- orders -----------------------------------------------------------------------------------

    def _read_order(self, kind: str, entry: Entry) -> None:
        match kind:
            case HistoryKind.ROLLOUT_TO | HistoryKind.DOWNGRADE_TO | HistoryKind.TASK:
                self._start(kind, entry)
            case HistoryKind.ROLLED_BACK:
                self._roll_back(entry)
            case DecisionKind.ROLLOUT_ADJUSTED if entry.inputs.endswith(RollbackScope.ALL):
                self._is_rolling_back = True
                rollout = self._go_on(entry)
                rollout.is_automatic_rollback = True
                rollout.cause = entry.inputs.removesuffix(RollbackScope.ALL)
            case HistoryKind.ROLLOUT_ABORTED:
                rollout = self._go_on(entry)
                rollout.stopped_by, rollout.cause = entry.by, entry.inputs
            case HistoryKind.ROLLOUT_PAUSED:
                self._rollout(entry).end(DeployOutcome.PAUSED, None)
            case (
                DecisionKind.TURN_GIVEN
                | HistoryKind.ROLLOUT_RESUMED
                | HistoryKind.RETRY_OF
                | HistoryKind.SKIPPED
            ):
                self._go_on(entry)
            case DecisionKind.ROLLOUT_ENDED:
                self._end_rollout(entry)
            case DecisionKind.DOWNGRADE_REFUSED:
                downgrade = self._downgrade(entry)
                downgrade.end(DeployOutcome.REFUSED, entry.at_ms)
                downgrade.cause = entry.inputs
            case DecisionKind.LOWERED:
                self._lower(entry)
            case HistoryKind.RECORD_RESTORED | HistoryKind.RECORD_MERGED:
                # The end may be among the lost entries. If not, a later entry corrects this.
                if self._order is not None and self._order.is_open:
                    self._order.end(DeployOutcome.UNKNOWN, None)
            case _:
                pass

    def _add(self, kind: DeployKind, entry: Entry) -> Deploy:
        deploy = Deploy(kind=kind, started_at_ms=entry.at_ms or 0, acting_before=entry.before)
        self.deploys.append(deploy)
        return deploy

    def _add_order(self, kind: DeployKind, entry: Entry) -> Deploy:
        if self._order is not None and self._order.is_open:
            self._order.end(DeployOutcome.SUPERSEDED, entry.at_ms)
        order = self._order = self._add(kind, entry)
        order.by, order.reason = entry.by, entry.inputs
        self._has_seen_order, self._is_rolling_back, self._lowered = True, False, None
        return order

    def _start(self, kind: str, entry: Entry) -> None:
        subject = entry.kind.removeprefix(kind).strip()
        if kind == HistoryKind.TASK:
            is_restart = subject == RESTART
            task = self._add_order(DeployKind.RESTART if is_restart else DeployKind.TASK, entry)
            task.task = None if is_restart else subject
        elif kind == HistoryKind.ROLLOUT_TO:
            self._add_order(DeployKind.UPGRADE, entry).version = subject
        else:
            stays = _key(subject) == _key(entry.before)
            back = self._add_order(DeployKind.ROLLBACK if stays else DeployKind.DOWNGRADE, entry)
            back.version = subject

    def _roll_back(self, entry: Entry) -> None:
        has_rollout = self._order is not None and self._order.ended_at_ms is None
        if self._has_seen_order and not has_rollout:
            # It takes back a rollout that has ended. The entry does not say where it leads.
            self._add_order(DeployKind.ROLLBACK, entry)
            return
        self._is_rolling_back = True
        rollout = self._go_on(entry)
        if not rollout.is_automatic_rollback:
            rollout.stopped_by, rollout.cause = entry.by, entry.inputs

    def _rollout(self, entry: Entry) -> Deploy:
        """Return the rollout that an entry belongs to, even if the history lacks its start."""
        if self._order is None:
            last = self.deploys[-1] if self.deploys else None
            # A history that begins within a rollout first shows the release, and no order for it.
            if last is None or self._has_seen_order or not (last.is_open or len(self.deploys) == 1):
                last = self._add(DeployKind.UNKNOWN, entry)
            last.was_ordered, last.has_known_start = True, False
            self._order, self._has_seen_order = last, True
        return self._order

    def _go_on(self, entry: Entry) -> Deploy:
        """Return the rollout that an entry belongs to, and note that it is at work."""
        rollout = self._rollout(entry)
        state = DeployOutcome.ROLLING_BACK if self._is_rolling_back else DeployOutcome.RUNNING
        rollout.end(state, None)
        return rollout

    def _end_rollout(self, entry: Entry) -> None:
        rollout, ended = self._rollout(entry), _ENDED.fullmatch(entry.inputs)
        self._order, self._is_rolling_back, self._lowered = None, False, None
        if ended is None or ended["outcome"] not in _OUTCOMES:
            rollout.end(DeployOutcome.UNKNOWN, entry.at_ms)
            return
        outcome = DeployOutcome(ended["outcome"])
        rollout.left_out = ended["left_out"] or ""
        if rollout.kind is DeployKind.ROLLBACK:
            outcome = DeployOutcome.DONE if outcome is DeployOutcome.ROLLED_BACK else outcome
        elif ended["kind"] == DeployKind.TASK:
            rollout.kind, rollout.task = DeployKind.TASK, ended["subject"]
        else:
            # Only the end tells a preparation from an upgrade.
            rollout.kind, rollout.version = DeployKind(ended["kind"]), ended["subject"]
        rollout.end(outcome, entry.at_ms)
        if outcome is not DeployOutcome.DONE:
            return
        rollout.cause = ""
        if rollout.kind is DeployKind.UPGRADE:
            self._upgrade_done(rollout, entry)
        elif rollout.kind is DeployKind.DOWNGRADE:
            if rollout.has_known_start and _key(entry.after) == _key(rollout.acting_before):
                rollout.kind = DeployKind.ROLLBACK  # to a release that was not active yet
            if not rollout.left_out:
                self._leftover = None

    def _upgrade_done(self, rollout: Deploy, entry: Entry) -> None:
        if _key(rollout.version) != _key(entry.after):
            self._track(rollout, entry)  # its version may become active later
        elif not rollout.became_active:  # such as another build of the acting version
            rollout.became_active = True
            self._active.setdefault(_key(entry.after), []).append(rollout)

    def _downgrade(self, entry: Entry) -> Deploy:
        """Return the downgrade that an entry belongs to, even if the history lacks its start."""
        order = self._order
        if order is None or order.kind not in (DeployKind.DOWNGRADE, DeployKind.UNKNOWN):
            order = self._add_order(DeployKind.DOWNGRADE, entry)
            order.by, order.reason, order.has_known_start = None, "", False
        order.kind = DeployKind.DOWNGRADE
        return order

    def _lower(self, entry: Entry) -> None:
        downgrade, newest = self._downgrade(entry), _newest_release(entry)
        downgrade.version, downgrade.cause = downgrade.version or entry.after, ""
        for upgrade in self._active.pop(_key(entry.before), ()):
            upgrade.was_undone = True
        self._close_upgrades(entry)
        if newest is None or _key(newest) == _key(entry.after):
            downgrade.end(DeployOutcome.DONE, entry.at_ms)
        else:  # the next entries show whether a rollout installs the older release
            downgrade.end(DeployOutcome.RUNNING, None)
            self._lowered, self._leftover = entry.at_ms, _key(newest)

    # --- releases ---------------------------------------------------------------------------------

    def _read_release(self, kind: str, entry: Entry) -> None:
        match kind:
            case DecisionKind.BEGAN:
                if self._order is not None and self._lowered is not None:
                    # The master never notes this while a rollout installs the older release.
                    self._order.end(DeployOutcome.DONE, self._lowered)
                    self._order = self._lowered = None
                self._see_release(entry, has_just_arrived=True)
            case DecisionKind.BAKE_BEGAN | DecisionKind.FLOOR | DecisionKind.RAISE_HELD:
                self._see_release(entry)
            case DecisionKind.RAISED:
                self._raise(entry)
            case DecisionKind.COMPLETED:
                self._close_upgrades(entry)
            case DecisionKind.WITHDRAWN:
                self._withdraw(entry)
            case _:
                pass

    def _raise(self, entry: Entry) -> None:
        key = _key(entry.after)
        # If a release becomes active although it was taken back, somebody has deployed it again.
        self._leftover = None
        if key in self._upgrades and self._upgrades[key][-1].outcome is DeployOutcome.ROLLED_BACK:
            del self._upgrades[key]
        self._see_release(entry)
        upgrades = self._upgrades.get(key, [])
        for upgrade in upgrades:
            # An aborted rollout gets no credit for what a later one has finished.
            if upgrade is upgrades[-1] or upgrade.outcome is DeployOutcome.DONE:
                upgrade.became_active = True
                self._active.setdefault(key, []).append(upgrade)

    def _see_release(self, entry: Entry, *, has_just_arrived: bool = False) -> None:
        """Find or add the deploy of the newest release that an entry names."""
        release, order = _newest_release(entry), self._order
        key = _key(release)
        if release is None or key in (_key(entry.before), self._leftover):
            return
        if order is not None and order.ended_at_ms is None:
            if order.kind is DeployKind.UNKNOWN:
                order.kind, order.version = DeployKind.UPGRADE, release
            if order.kind is DeployKind.UPGRADE and _key(order.version) == key:
                self._track(order, entry)
            if order.kind in (DeployKind.ROLLBACK, DeployKind.DOWNGRADE):
                return
        if key not in self._upgrades:
            upgrade = self._add(DeployKind.UPGRADE, entry)
            upgrade.version, upgrade.was_ordered = release, False
            upgrade.has_known_start = has_just_arrived
            self._track(upgrade, entry)

    def _track(self, upgrade: Deploy, entry: Entry) -> None:
        """Note the upgrade that the cluster now heads for. Others without an order end here."""
        tracked = self._upgrades.setdefault(_key(upgrade.version), [])
        if not any(other is upgrade for other in tracked):
            self._end_unordered(DeployOutcome.SUPERSEDED, upgrade.started_at_ms or entry.at_ms)
            tracked.append(upgrade)

    def _end_unordered(self, outcome: DeployOutcome, at_ms: int | None) -> None:
        for upgrades in self._upgrades.values():
            for upgrade in upgrades:
                if upgrade.is_open and not upgrade.was_ordered:
                    upgrade.end(outcome, at_ms)

    def _close_upgrades(self, entry: Entry) -> None:
        """End the upgrades, because the cluster has completed one, or has lowered its version."""
        is_complete = entry.kind == DecisionKind.COMPLETED
        if is_complete:
            for upgrade in self._upgrades.get(_key(entry.after), ()):
                if upgrade.is_open and not upgrade.was_ordered:
                    upgrade.end(DeployOutcome.DONE, entry.at_ms)
        outcome = DeployOutcome.WITHDRAWN if is_complete else DeployOutcome.SUPERSEDED
        self._end_unordered(outcome, entry.at_ms)
        self._upgrades.clear()
        self._leftover = None

    def _withdraw(self, entry: Entry) -> None:
        """End the upgrades, because no member has a newer release any longer."""
        for upgrades in self._upgrades.values():
            for upgrade in upgrades:
                upgrade.was_undone |= upgrade.outcome in (DeployOutcome.DONE, DeployOutcome.ABORTED)
        self._end_unordered(DeployOutcome.WITHDRAWN, entry.at_ms)
        self._upgrades.clear()
        self._leftover = None
        if self._order is not None and self._order.kind is DeployKind.ROLLBACK:
            self._order.version = self._order.version or entry.after


@lru_cache(maxsize=256)
def _kind_of(stored: str) -> str:
    """Return the kind of an entry without the version or the name that may follow it."""
    return kind_of(stored) or stored


@lru_cache(maxsize=256)
def _key(version: str | None) -> str:
    """Return what all spellings and builds of a version have in common, such as 2.0 and 2.0.0."""
    try:
        return parse_version(version or "").key
    except VersionError:  # the cluster has another scheme, which its history does not name
        return (version or "").partition("+")[0]


def _newest_release(entry: Entry) -> str | None:
    """Return the newest of the installed versions that an entry lists; None if it lists none."""
    installed: list[str] = _INSTALLED.findall(entry.inputs)
    return installed[-1] if installed and _INSTALLED.match(entry.inputs) else None
