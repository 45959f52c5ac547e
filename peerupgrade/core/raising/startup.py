"""Decides how far an upgrade may go while the application of a node is starting (R33, R68).

Theory of operation: a release that fails in its own startup must not raise the acting version, so a
startup holds the upgrade back. But an application may wait for the upgrade in its startup, which
would be a deadlock. The node knows of such a wait for certain only if the application calls
`wait_settled` or `wait_migrated`. For other waits it has to guess. After 20 seconds, a startup
counts as *slow*, and the cluster takes the steps that the application *could* be waiting for.

That guess is not made while a member still has an older release. The version could not rise then
anyway, and a rollout would take the next node down while this one does not serve yet.

Migrations wait for the end of the startup, which some programs never report. So the node also takes
other signs for the end; see `TRANSITIONS`. An integration always reports the end, so its startup
does not count as a success before that, and can still fail. A startup that shows no sign may be
hanging, so time alone never ends it.
"""

from __future__ import annotations

from enum import Enum, IntEnum, auto
from math import inf

from peerupgrade.core.data.progress import hook_versions
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import StartupNeed
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.raising.blockers import has_raise_ahead, lowest_installed
from peerupgrade.core.raising.schema_bake import awaited_schemas, rivals

SLOW_S = 20.0
SETTLING_S = SLOW_S / 2  # many startups ask for the version once, so early questions do not count


class Phase(IntEnum):
    """How far a startup has come. Only a new startup leads back to an earlier phase."""

    HOLDS_ALL = auto()
    ALLOWS_HOOKS = auto()
    ALLOWS_RAISE = auto()
    ALLOWS_ALL = auto()  # if the process ends in this phase, the startup has still failed
    SUCCEEDED = auto()
    NOT_EXPECTED = auto()


class Sign(Enum):
    """What a node can see of a startup."""

    SLOW_BESIDE_HOOK = auto()  # a member has a `before` hook for the new version
    SLOW_AND_WATCHING = auto()  # it still asks for the version, or has an `on_acting` callback
    WAITS_FOR_VERSION = auto()  # in `wait_settled`
    WAITS_FOR_DATA = auto()  # in `wait_migrated`
    HAS_WAITED = auto()  # `wait_settled` or `wait_migrated` returned 20 seconds ago
    WORKS_AFTER_RAISE = auto()  # it has kept asking for the version, 20 s after the raise
    REPORTED = auto()


# The phase to which a sign leads. The first phase of each pair applies if the program reports its
# own startup, and the second if an integration reports it.
TRANSITIONS: dict[Sign, tuple[Phase, Phase]] = {
    Sign.SLOW_BESIDE_HOOK: (Phase.ALLOWS_HOOKS, Phase.ALLOWS_HOOKS),
    Sign.SLOW_AND_WATCHING: (Phase.ALLOWS_RAISE, Phase.ALLOWS_RAISE),
    Sign.WAITS_FOR_VERSION: (Phase.ALLOWS_ALL, Phase.ALLOWS_RAISE),
    Sign.WAITS_FOR_DATA: (Phase.ALLOWS_ALL, Phase.ALLOWS_ALL),
    Sign.HAS_WAITED: (Phase.SUCCEEDED, Phase.ALLOWS_ALL),
    Sign.WORKS_AFTER_RAISE: (Phase.SUCCEEDED, Phase.HOLDS_ALL),
    Sign.REPORTED: (Phase.SUCCEEDED, Phase.SUCCEEDED),
}
_NEEDS = {Phase.ALLOWS_HOOKS: StartupNeed.HOOKS, Phase.ALLOWS_RAISE: StartupNeed.RAISE}


class Startup:
    """Tracks the phase of one application's startup.

    The owner of this object sets `has_asked` when the application asks for the version.
    """

    def __init__(self) -> None:
        self.has_asked = False
        self._reset(Phase.NOT_EXPECTED)

    def _reset(self, phase: Phase) -> None:
        self._is_integrated = self._keeps_working = False
        self._waited_s = inf  # when the first wait ended
        self._risen_s = inf  # since when only the migrations of the new version are left
        self._phase = phase

    def begin(self, *, is_integrated: bool = False) -> None:
        """Expect a startup, or continue the pending one."""
        if not self.is_pending:
            self._reset(Phase.HOLDS_ALL)
        self._is_integrated |= is_integrated

    def forget(self) -> None:
        """Expect no startup, because the node has stopped, or this process is a forked child."""
        self._phase = Phase.NOT_EXPECTED

    def see(self, sign: Sign) -> None:
        """Advance to the phase that `TRANSITIONS` gives for a sign, but never go back."""
        if (phase := TRANSITIONS[sign][self._is_integrated]) > self._phase:
            self._phase = phase

    def wait_ended(self, now_s: float, *, has_waited: bool) -> None:
        """Note that a wait for the upgrade has ended. `has_waited` is false if it did not block."""
        if has_waited or not self._is_integrated:
            self._waited_s = min(self._waited_s, now_s)

    def tick(self, now_s: float) -> None:
        """Notice when 20 seconds have passed since the application's first wait ended."""
        if self.is_pending and now_s >= self._waited_s + SLOW_S:
            self.see(Sign.HAS_WAITED)

    def judge_slow(self, now_s: float, snapshot: FormedSnapshot | None, *, listens: bool) -> None:
        """Look for signs in a slow startup. `listens` means there is an `on_acting` callback."""
        self._keeps_working |= self.has_asked and not self._is_integrated
        has_risen = snapshot and is_upgrade_due(snapshot) and not has_raise_ahead(snapshot)
        self._risen_s = min(self._risen_s, now_s) if has_risen else now_s
        if has_risen and now_s < self._risen_s + SETTLING_S:
            self.has_asked = False
        if self.has_asked and now_s >= self._risen_s + SLOW_S:
            self.see(Sign.WORKS_AFTER_RAISE)
        if snapshot and (sign := _possible_wait(snapshot, watches=self.has_asked or listens)):
            self.see(sign)

    @property
    def phase(self) -> Phase:
        """The state of the machine."""
        return self._phase

    @property
    def need(self) -> StartupNeed | None:
        """How far the cluster may go, if the startup holds back only a part of an upgrade."""
        return _NEEDS.get(self.phase)

    @property
    def is_expected(self) -> bool:
        """True if the application reports its startup."""
        return self.phase is not Phase.NOT_EXPECTED

    @property
    def is_pending(self) -> bool:
        """True until an expected startup has succeeded."""
        return self.phase < Phase.SUCCEEDED

    @property
    def holds_back(self) -> bool:
        """True if the startup holds back any part of an upgrade."""
        return self.phase < Phase.ALLOWS_ALL

    @property
    def seems_to_serve(self) -> bool:
        """True if the application has come far enough to accept connections."""
        is_starting = self.is_pending if self._is_integrated else self.holds_back
        return self._keeps_working or not is_starting


def is_upgrade_due(snapshot: FormedSnapshot) -> bool:
    """True if a raise, a migration or a contraction may be waiting for nothing but a startup."""
    record, lowest = snapshot.record, lowest_installed(snapshot)
    is_newer = lowest is not None and lowest > record.data
    return is_newer or any(not rivals(snapshot, one) for one in awaited_schemas(snapshot))


def _possible_wait(snapshot: FormedSnapshot, *, watches: bool) -> Sign | None:
    """Return the sign that a slow startup may be waiting for the upgrade; None if it cannot be."""
    # While a member has an older release, the version cannot rise anyway. A sign would only let a
    # rollout take the next node down while this one is still starting.
    if not has_raise_ahead(snapshot):  # mutant: startup limit
        return None
    # Slowness alone must not raise the version. The application must show an interest in it.
    if watches:  # mutant: startup timer
        return Sign.SLOW_AND_WATCHING
    hooks = (hook_versions(member, HookPhase.BEFORE) for member in snapshot.members.values())
    has_hook = any(version > snapshot.record.acting for versions in hooks for version in versions)
    return Sign.SLOW_BESIDE_HOOK if has_hook else None
