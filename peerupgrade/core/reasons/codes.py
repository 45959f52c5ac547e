"""The type `Blocker`, and the decorator that declares a kind of blocker.

To add a kind, write its function with `@reason` in a module of this package, and call it where the
reason is decided.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Flag, auto
from typing import Generic, ParamSpec, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model.ways import Act, Ways, in_words, wait

_P = ParamSpec("_P")
_R = TypeVar("_R")
_BUTTONS = (Act.RETRY, Act.SKIP, Act.ROLLBACK, Act.RESUME, Act.RELEASE, Act.EXCLUDE)


class Trait(Flag):
    """The properties of a kind of blocker, which decide how it is shown and who must act."""

    NONE = 0
    MEMBER = auto()  # about one member; shown with its lease and with gossip's evidence
    UNRESPONSIVE = auto()  # caused by a member that is unreachable
    STOPPED_STEP = auto()  # a step of a node upgrade waits for an operator
    IN_ROLLOUT = auto()  # replaced by a reason of the rollout for members that it handles
    OF_ROLLOUT = auto()  # replaced by a reason of the rollout with the remaining time
    UNHEALTHY = auto()  # a program, during a rollout
    FAILURE = auto()  # a step or the program of a node has failed
    IN_PROGRESS = auto()  # the cluster works on it, and needs no operator
    PASSING = auto()  # also part of every restart and raise, so it often ends within seconds
    EXPECTED = auto()  # part of what operators have asked for; no fault unless it is overdue


class Code(str):
    """The name of a kind of blocker, which API clients read as `code`.

    Its `traits` decide how such blockers are shown, and whether an operator must act.
    """

    __slots__ = ("traits",)
    traits: Trait

    def has(self, trait: Trait) -> bool:
        """True if this kind of blocker has the trait, or any of several combined traits."""
        return bool(trait._value_ & self.traits._value_)  # `in` takes three times as long


@dataclass(frozen=True)
class Reason(Generic[_P, _R]):
    """A kind of blocker, as declared with `@reason`. Call it to get the blocker for one case."""

    code: Code
    remedy: str
    describe: Callable[_P, _R]

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """Call the decorated function, which builds the blocker for one case."""
        return self.describe(*args, **kwargs)


def reason(
    remedy: str, traits: Trait = Trait.NONE, *, code: str = ""
) -> Callable[[Callable[_P, _R]], Reason[_P, _R]]:
    """Declare a function as a kind of blocker.

    The guide shows the first line of its docstring and the general `remedy`; each `Blocker` has the
    remedy for its own case. API clients know it by `code`, by default the name of the function.
    """

    def declare(describe: Callable[_P, _R]) -> Reason[_P, _R]:
        name = Code(code or describe.__name__)
        name.traits = traits
        return Reason(name, remedy, describe)

    return declare


class Blocker(Struct, frozen=True, gc=False):
    """A reason why an upgrade has not finished, with its evidence and what to do.

    Attributes:
        subject: The member, collection or document that it concerns; "" for the cluster.
        since_ms: When it began, by the store's clock.
        evidence: What is the case, as a clause.
        ways: What an operator can do, the best first.
        is_passing: Whether it will probably end by itself.
        is_overdue: Whether an expected wait has lasted so long that it needs an operator.
        is_outage: Whether programs may be down or misread data until an operator acts, so that the
            notification does not wait for its usual delay.
        awaits_rollout: Whether the rollout will remove the fault. Then its age says nothing against
            waiting, because whatever stops the rollout has a blocker of its own.
        plural: The evidence as it reads for several nodes, for which `{nodes}` stands; or "".
        until_ms: When it ends, if it is a wait that an operator has planned; otherwise 0.
    """

    code: Code
    subject: str
    since_ms: int
    evidence: str
    ways: Ways
    is_passing: bool = False
    is_overdue: bool = False
    is_outage: bool = False
    plural: str = ""
    awaits_rollout: bool = False
    until_ms: int = 0

    def noting(self, clause: str, plural: str = "") -> Blocker:
        """Return this blocker with further evidence, which reads `plural` for several nodes."""
        plural = plural and self.plural and f"{self.plural}; {plural}"
        return replace(self, evidence=f"{self.evidence}; {clause}", plural=plural)

    def without(self, *acts: Act) -> Blocker:
        """Return this blocker without the advice to do any of these to its subject."""
        ways = (way for way in self.ways if way.act not in acts or way.nodes != (self.subject,))
        return replace(self, ways=tuple(ways) or (wait(),))

    @property
    def remedy(self) -> str:
        """What an operator can do, in words."""
        return in_words(self.ways)

    @property
    def actions(self) -> tuple[str, ...]:
        """The buttons of the live page, which act on the subject; none while waiting suffices."""
        steps = (step for way in self.ways for step in (way, *way.then[:1]))
        own = {way.act for way in steps if way.nodes in ((), (self.subject,))}
        return tuple(act.name.lower() for act in _BUTTONS if act in own and not self.in_progress)

    @property
    def in_progress(self) -> bool:
        """True if the blocker is expected to end by itself, without an operator."""
        return self.is_passing or self.code.has(Trait.IN_PROGRESS)

    @property
    def is_urgent(self) -> bool:
        """True if something has gone wrong, and an operator must act."""
        return self.is_overdue or not (self.in_progress or self.code.has(Trait.EXPECTED))
