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

_P = ParamSpec("_P")
_R = TypeVar("_R")


class Trait(Flag):
    """The properties of a kind of blocker, which decide how it is shown and who must act."""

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


class Offer(Flag):
    """The commands in a remedy for which the live page has a button.

    `RETRY`, `SKIP` and `EXCLUDE` act on the blocker's subject, so a remedy that advises them for
    another node must not offer them.
    """

    NONE = 0
    RETRY = auto()
    SKIP = auto()
    ROLLBACK = auto()
    RESUME = auto()
    RELEASE = auto()
    EXCLUDE = auto()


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

    The first line of the function's docstring is its meaning in the guide.

    Args:
        remedy: The general remedy, for the guide. Each `Blocker` has the remedy for its own case.
        traits: The properties that all its cases have.
        code: The name for API clients; by default, the name of the function.
    """

    def declare(describe: Callable[_P, _R]) -> Reason[_P, _R]:
        name = Code(code or describe.__name__)
        name.traits = traits
        return Reason(name, remedy, describe)

    return declare


class Blocker(Struct, frozen=True, gc=False):
    """A reason why an upgrade has not finished, with its evidence and what to do.

    Attributes:
        code: The kind of the blocker.
        subject: The member, collection or document that it concerns; "" for the cluster.
        since_ms: When it began, by the store's clock.
        evidence: What is the case, as a clause.
        action: What an operator can do, often as a command.
        is_passing: Whether it will probably end by itself.
        may_be_gone: Whether the member may be gone for good, and can be excluded then.
        is_overdue: Whether an expected wait has lasted so long that it needs an operator.
        advises_waiting: Whether the action already tells the operator to wait first.
        offers: The commands in `action`. Whoever replaces that text must replace these, too.
        is_away: Whether the member's node was stopped, or has gone out of service in order.
        is_outage: Whether programs may be down until an operator acts, so that the notification
            does not wait for its usual delay.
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
    offers: Offer = Offer.NONE
    is_away: bool = False
    is_outage: bool = False

    @property
    def remedy(self) -> str:
        """What an operator can do, including an exclusion if the member may be gone for good."""
        remedy = self.action
        if self.may_be_gone:
            then = "; or" if ";" in self.action else ", or"
            remedy += f"{then} exclude it if it is gone for good"
        if self.is_away and (self.may_be_gone or Offer.EXCLUDE in self.offers):
            remedy += "; check first, because its program may still be serving"
        return remedy

    @property
    def actions(self) -> tuple[str, ...]:
        """The names of the commands that the remedy offers; none while no operator is needed."""
        if self.in_progress:
            return ()
        offers = self.offers | Offer.EXCLUDE if self.may_be_gone else self.offers
        return tuple(str(offer.name).lower() for offer in offers)

    @property
    def in_progress(self) -> bool:
        """True if the blocker is expected to end by itself, without an operator."""
        return self.is_passing or self.code.has(Trait.IN_PROGRESS)

    @property
    def is_urgent(self) -> bool:
        """True if something has gone wrong, and an operator must act."""
        return self.is_overdue or not (self.in_progress or self.code.has(Trait.EXPECTED))
