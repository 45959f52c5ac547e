"""The remedies for a blocker or a refusal, as values, and their wording.

Theory of operation: a remedy is a command (see `advised`), or an act outside of peerupgrade,
such as starting a node. A blocker or a refusal has a tuple of remedies, the best first. The printed
words, their plural, the buttons of the live page and the simulator's operator all come from these
values, so the advice that is printed is the advice that was tested. A reason lists every remedy
that may help, and `core/rollout/offers.py` drops the commands that would be refused now.

In the code, a remedy is a `Way`. That class, `Ways` and the field `ways` are released names, so
they stay, and variables are called `way` and `ways` after them.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.model import advised
from peerupgrade.core.model.names import NAMES_MAX, names_in_prose, sort_naturally
from peerupgrade.errors import RefusedError


class Act(StrEnum):
    """What an operator does. The value of a command is its name on the command line."""

    WAIT = "wait"
    LOOK = "look"  # changes nothing
    START = "start"  # a node, which is stopped first if it runs
    INSTALL = "install"  # the release in `arguments`, by hand, and start the node with it
    FIX = "fix"  # the cause that the evidence names, if that is not the release itself
    RESET = "reset"  # delete the state directory of a node, and start it
    UPDATE = "update"  # install a "newer" or an "older" release of peerupgrade

    RETRY = "upgrade retry"
    SKIP = "upgrade skip"
    RESUME = "upgrade resume"
    PAUSE = "upgrade pause"
    ABORT = "upgrade abort"
    CHANGE = "upgrade change"
    ROLL_OUT = "upgrade start"
    ROLLBACK = "rollback"
    DOWNGRADE = "downgrade start"
    RESTART = "restart"
    HOLD = "hold"
    RELEASE = "release"
    END_BAKE = "bake end"
    UNFREEZE = "freeze remove"
    EXCLUDE = "exclude"
    RETURN_SLOT = "slot return"
    RESIGN = "master resign"
    INSPECT_DATA = "data inspect"
    DELETE_DATA = "data delete"
    RETRY_DATA = "data retry"
    RESUME_DATA = "data resume"
    SKIP_MIGRATION = "data skip-migration"
    RUN_MIGRATION = "data run-migration"


class If(StrEnum):
    """A condition of a remedy that only the operator can check."""

    ALWAYS = ""
    LASTS = "if it lasts"
    GONE = "exclude {them} if {they are} gone for good"
    STOPPED = GONE + " (check first, because {their} program may still be serving)"
    REPLACED = "if that node and its state directory are gone for good"
    TRUSTED = "if the release is not at fault"
    AT_FAULT = "if the newer release is at fault"
    OLDER_WORKS = "if the older release can still work (check for migrations first)"
    OLDER_BROKEN = "if the older release can no longer work"
    BOTH_BROKEN = "if neither release can work"
    ONLY_FORWARD = TRUSTED + ", or the older one can no longer work"
    REMOVED = "if the newer release was removed on purpose"
    OBSOLETE = "if it was removed from the code on purpose"
    VICTIM = "if the release that is being removed is what breaks {nodes}"
    DISPENSABLE = "if its work is done, or can be left to a newer release"
    MIGRATED = "if the data already has its changes"
    NOT_MIGRATED = "if the data lacks its changes"
    ON_DISK = "if {their} install step would still find the older release"
    INTACT = "if you trust {their} files"
    DEPLOYED = "once no member has the newer release"
    FINISHED = "once the owner of the slot has finished"


class Way(Struct, frozen=True, gc=False):
    """One thing that an operator can do.

    Attributes:
        act: The name of a command, or else `wait`, `look`, `start`, `install`, `fix`, `reset` or
            `update`.
        nodes: The nodes that it concerns.
        arguments: The other arguments of a command, quoted for a shell; or the release to install.
        words: How an act that is no command is printed. `{nodes}` stands for the nodes,
            `{node}` for the first, and `{them}`, `{they are}` and `{their}` for their pronouns.
        condition: What the operator must check first.
        purpose: What it achieves, such as "to give up".
        then: What must follow it.
    """

    act: str = ""
    nodes: tuple[str, ...] = ()
    arguments: tuple[str, ...] = ()
    words: str = ""
    condition: str = ""
    purpose: str = ""
    then: tuple[Way, ...] = ()

    def __str__(self) -> str:
        """Return this remedy in words, so that no message can show its fields instead."""
        return _words(self)

    @property
    def command(self) -> advised.Command | None:
        """The command to run; None for other acts, and in a remedy from an HTTP response."""
        return None

    def plain(self) -> Way:
        """Return this remedy as HTTP responses have it, with its commands only in words."""
        then = tuple(way.plain() for way in self.then)
        words = self.words, self.condition, self.purpose
        return Way(self.act, self.nodes, self.arguments, *words, then)

    def only(self, condition: If) -> Way:
        """Return this remedy under a condition."""
        return replace(self, condition=condition)

    def to(self, purpose: str) -> Way:
        """Return this remedy with its purpose, such as "give up"."""
        return replace(self, purpose=f"to {purpose}")

    def before(self, *following: Way) -> Way:
        """Return this remedy, followed by others."""
        return replace(self, then=(*self.then, *following))

    def on(self, nodes: tuple[str, ...], instead_of: str) -> Way:
        """Return this remedy for other nodes, as far as it concerns the node `instead_of`."""
        own = nodes if self.nodes == (instead_of,) else self.nodes
        return replace(self, nodes=own, then=tuple(way.on(nodes, instead_of) for way in self.then))


class _CommandWay(Way, frozen=True, gc=False):
    """A remedy that is a command. The fields of `Way` are released, so they do not include it."""

    command: advised.Command | None = None


Ways = tuple[Way, ...]


def wait(words: str = "wait", *nodes: str) -> Way:
    """Return the advice to wait."""
    return Way(Act.WAIT, nodes, words=words)


def look(words: str, *nodes: str) -> Way:
    """Return the advice to find something out."""
    return Way(Act.LOOK, nodes, words=words)


def fix(words: str, *nodes: str) -> Way:
    """Return the advice to remove a cause outside of peerupgrade."""
    return Way(Act.FIX, nodes, words=words)


def start(*nodes: str, words: str = "start {nodes} again") -> Way:
    """Return the advice to start nodes."""
    return Way(Act.START, nodes, words=words)


def install(version: object, *nodes: str, words: str = "") -> Way:
    """Return the advice to install a release by hand."""
    return Way(Act.INSTALL, nodes, (str(version),), words or f"install {version} on {{nodes}}")


def run(command: advised.Command, *nodes: str) -> Way:
    """Return the advice to run a command, for these nodes if it takes any."""
    act = Act(str(command.__struct_config__.tag))
    return _CommandWay(act, nodes, command.arguments(), command=command)


def change(**changes: object) -> Way:
    """Return the advice to change options of the rollout, as in `change(soak_ms=0)`."""
    return run(advised.Change(tuple(changes.items())))


def exclude(*nodes: str) -> Way:
    """Return the advice to exclude nodes that may be gone for good."""
    return run(advised.Exclude(confirm_stopped=True, reason="gone"), *nodes).only(If.GONE)


NO_ACTION = wait("no action needed")
ASK_WHY = look("peerupgrade why shows what the cluster waits for")
SEE_OTHERS = look("see the other reasons")
ROLL_BACK = run(advised.RollBack()).to("go back")  # its version is added when it is offered
ROLL_OUT_FIX = run(advised.RollOut()).to("roll out a release that works")
DEPLOY_FIX = install(advised.A_WORKING_RELEASE, words="deploy a working release everywhere")
_PRONOUNS = {"them": "it", "they are": "it is", "their": "its"}
_TAKE_SEVERAL = (Act.RETRY, Act.SKIP, Act.EXCLUDE)
# Without --wait, these commands would succeed while newer jobs are still queued.
_WAIT_FOR_JOBS = (Act.ROLLBACK, Act.DOWNGRADE)


def in_words(ways: Iterable[Way]) -> str:
    """Return the remedies as one text."""
    text = ""
    for way in ways:
        words = _words(way)
        if text and way.condition == If.LASTS:
            text += "; "
        elif text and words.startswith(("if ", "to ", "once ")):
            text += "; or, "
        elif text:
            text += "; or: " if words.startswith("peerupgrade ") else "; or "
        text += words
    return text


def _words(way: Way) -> str:
    names = sort_naturally(way.nodes)
    text = way.words
    if not text:
        named = names if way.act in _TAKE_SEVERAL and len(names) <= NAMES_MAX else names[:1]
        waits = ("--wait",) if way.act in _WAIT_FOR_JOBS else ()
        text = " ".join(("peerupgrade", way.act, *named, *way.arguments, *waits))
        if others := names[len(named) :]:
            text += f", and likewise for {names_in_prose(others)}"
    if lead := ", ".join(filter(None, (way.condition, way.purpose))):
        text = f"{lead}: {text}"
    if names:
        text = text.replace("{nodes}", names_in_prose(names)).replace("{node}", names[0])
        for plural, singular in _PRONOUNS.items():
            text = text.replace(f"{{{plural}}}", singular if len(names) == 1 else plural)
    for step in way.then:
        # A rollback waits for an installation by hand, so that cannot come after its end.
        is_awaited = way.act in _WAIT_FOR_JOBS and step.act == Act.INSTALL
        link, following = "and meanwhile" if is_awaited else "then", _words(step)
        text += f", {link}{':' if following.startswith('peerupgrade ') else ''} {following}"
    return text


class Refusal(RefusedError):  # noqa: N818 - callers know it as `RefusedError`
    """A refusal whose hint is made of remedies."""

    def __init__(self, message: str, rule: str, *ways: Way) -> None:
        super().__init__(message, rule=rule, hint=in_words(ways))
        self.ways = ways
