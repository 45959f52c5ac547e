"""How a member announces the names of its hooks in `Member.steps`, beside their versions.

Each name is a key with a prefix for its kind.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.versions import Version

# The phase of each kind, and whether it is repeatable, as the migrations of integrations are.
_KINDS: Mapping[str, tuple[HookPhase, bool]] = {
    "before": (HookPhase.BEFORE, False),
    "migration": (HookPhase.MIGRATION, False),
    "repeatable": (HookPhase.MIGRATION, True),
}


def announced_names(hooks: Iterable[HookState]) -> dict[str, frozenset[Version]]:
    """Return the entries of `Member.steps` that name these hooks."""
    steps: dict[str, frozenset[Version]] = {}
    for hook in hooks:
        key = f"{'repeatable' if hook.is_repeatable else hook.phase}:{hook.name}"
        steps[key] = steps.get(key, frozenset()) | {hook.version}
    return steps


def named_hooks(steps: Mapping[str, Iterable[Version]]) -> Iterator[HookState]:
    """Yield the hooks that `Member.steps` names, as they are before they have begun."""
    for key, versions in steps.items():
        kind, _, name = key.partition(":")
        if name and kind in _KINDS:
            phase, is_repeatable = _KINDS[kind]
            for version in versions:
                yield HookState(phase, version, name, is_repeatable=is_repeatable)
