"""A reason, and the kinds of reasons.

To add a kind, write its function with `@reason` in a module of this package, and call it where the
reason is decided.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Flag, auto
from typing import Generic, ParamSpec, TypeVar

from msgspec import Struct

_P = ParamSpec("_P")
_R = TypeVar("_R")


class Trait(Flag):
    """Properties of kinds of reasons."""

    NONE = 0
    MEMBER = auto()  # about one member; shown with its lease and with gossip's evidence
    UNRESPONSIVE = auto()  # caused by a member that is unreachable
    STOPPED_STEP = auto()  # a step of a node upgrade waits for an operator
    IN_ROLLOUT = auto()  # replaced by a reason of the rollout for members that it handles
    OF_ROLLOUT = auto()  # replaced by a reason of the rollout with the remaining time
    UNHEALTHY = auto()  # a program, during a rollout
    IN_PROGRESS = auto()  # the cluster works on it, and needs no operator
    PASSING = auto()  # also part of every restart and raise, so it often ends within seconds
    EXPECTED = auto()  # part of what operators have asked for; no fault unless it is overdue


class Code(str):
    """Name of a kind of reason, with its traits; API clients read it as `code`."""

    __slots__ = ("traits",)
    traits: Trait

    def has(self, trait: Trait) -> bool:
        """True if this kind has the trait, or one of several."""
        return bool(trait._value_ & self.traits._value_)  # `in` takes three times as long


@dataclass(frozen=True)
class Reason(Generic[_P, _R]):
    """A kind of reason; see `reason`. Call it to describe one case."""

    code: Code
    remedy: str
    describe: Callable[_P, _R]

    def __call__(self, *args: _P.args, **kwargs: _P.kwargs) -> _R:
        """Describe one case."""
        return self.describe(*args, **kwargs)


def reason(
    remedy: str, traits: Trait = Trait.NONE, *, code: str = ""
) -> Callable[[Callable[_P, _R]], Reason[_P, _R]]:
    """Declare a kind of reason. The first line of the docstring is its meaning in the guide.

    Args:
        remedy: for the guide, in general. A `Blocker` has the remedy of its case.
        traits: of all cases.
        code: for API clients. Default: the name of the function.
    """

    def declare(describe: Callable[_P, _R]) -> Reason[_P, _R]:
        name = Code(code or describe.__name__)
        name.traits = traits
        return Reason(name, remedy, describe)

    return declare


class Blocker(Struct, frozen=True, gc=False):
    """A reason why something has not finished.

    Attributes:
        code: its kind.
        subject: a member, a collection or a record; "": the cluster.
        since_ms: the store's clock when it began.
        evidence: what is the case, as a clause.
        action: what an operator can do, often as a command.
        is_passing: whether it will probably end by itself.
        may_be_gone: whether the member may be gone for good, and can be excluded then.
        is_overdue: whether an expected wait has lasted so long that it needs an operator.
        advises_waiting: whether the action already tells the operator to wait first.
    """

    code: Code
    subject: str
    since_ms: int
    evidence: str
    action: str
    is_passing: bool = False
    may_be_gone: bool = False
    is_overdue: bool = False
    advises_waiting: bool = False

    @property
    def remedy(self) -> str:
        """What an operator can do, with the last resort."""
        if not self.may_be_gone:
            return self.action
        then = "; or" if ";" in self.action else ", or"
        return f"{self.action}{then} exclude it if it is gone for good"

    @property
    def in_progress(self) -> bool:
        """True if it needs no operator."""
        return self.is_passing or self.code.has(Trait.IN_PROGRESS)

    @property
    def is_urgent(self) -> bool:
        """True if something has gone wrong, and an operator must act."""
        return self.is_overdue or not (self.in_progress or self.code.has(Trait.EXPECTED))
