"""The commands that a remedy can advise, as values.

Theory of operation: each class stands for one command of the command line, and its tag is the name
of that command. Its fields are the arguments, except for the nodes, which are in the remedy. What
the command line requires has no default, so a remedy cannot leave it out. The printed words are
made from the fields, and nothing reads them back: `core/rollout/offers.py` and the simulator's
operator use the fields, too.
"""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct
from msgspec.structs import asdict

from peerupgrade.base.wording.quoting import shell_arguments, shell_word
from peerupgrade.core.model.rollout_options import option_words
from peerupgrade.core.model.versions import Version

A_WORKING_RELEASE = "VERSION"  # an argument that only the operator can supply
_POSITIONAL = ("collection", "key", "name")


class Command(Struct, frozen=True):
    """A command that an operator is advised to run."""

    def arguments(self) -> tuple[str, ...]:
        """Return the arguments for a shell: the version, the options, and the other texts."""
        given = {name: value for name, value in asdict(self).items() if value}
        words = [str(given.pop("version"))] if "version" in given else []
        texts = [given.pop(name) for name in _POSITIONAL if name in given]
        for name, value in given.items():
            option = f"--{name.replace('_', '-')}"
            if isinstance(value, tuple):  # with "=", a value may begin with a hyphen
                words += [shell_word(f"{option}={each}") for each in value]
            else:
                words += [option] if value is True else [option, shell_word(value)]
        return (*words, shell_arguments(*texts)) if texts else tuple(words)


class Retry(Command, frozen=True, tag="upgrade retry"):
    """Repeats the failed step of a node."""

    unprepared: bool = False


class Skip(Command, frozen=True, tag="upgrade skip"):
    """Leaves a node out of the rollout."""

    now: bool = False
    as_is: bool = False


class Resume(Command, frozen=True, tag="upgrade resume"):
    """Ends the pause of the rollout, or its wait after a stage."""


class Pause(Command, frozen=True, tag="upgrade pause"):
    """Pauses the rollout."""

    reason: str


class Abort(Command, frozen=True, tag="upgrade abort"):
    """Ends the rollout early."""

    now: bool = False


class Change(Command, frozen=True, tag="upgrade change"):
    """Changes options of the rollout. `changes` has fields of `Strategy` with their new values."""

    changes: tuple[tuple[str, Any], ...]

    def arguments(self) -> tuple[str, ...]:
        """Return the options for a shell."""
        return tuple(word for change in self.changes for word in option_words(*change))


class RollOut(Command, frozen=True, tag="upgrade start"):
    """Starts a rollout. Without a version, the operator must choose one that works."""

    version: Version | None = None

    def arguments(self) -> tuple[str, ...]:
        """Return the version, or its placeholder."""
        return (str(self.version or A_WORKING_RELEASE),)


class RollBack(Command, frozen=True, tag="rollback"):
    """Returns to a release. Without a version, the last good one is added when it is offered."""

    version: Version | None = None
    now: bool = False
    allow_unknown: bool = False


class Downgrade(Command, frozen=True, tag="downgrade start"):
    """Lowers the acting version."""

    version: Version
    convert_back: bool = False


class Restart(Command, frozen=True, tag="restart"):
    """Restarts all programs, node by node."""


class Hold(Command, frozen=True, tag="hold"):
    """Keeps the acting version from rising."""

    reason: str


class Release(Command, frozen=True, tag="release"):
    """Ends the holds of an owner, by default those of the caller."""

    owner: str = ""


class EndBake(Command, frozen=True, tag="bake end"):
    """Ends the bake time."""


class Unfreeze(Command, frozen=True, tag="freeze remove"):
    """Removes a freeze."""

    period: str

    def arguments(self) -> tuple[str, ...]:
        """Return the period. It is always quoted, because its dots could end a sentence."""
        return (f"'{self.period}'",)


class Exclude(Command, frozen=True, kw_only=True, tag="exclude"):
    """Removes a node from the cluster."""

    confirm_stopped: bool = False
    reason: str


class ReturnSlot(Command, frozen=True, tag="slot return"):
    """Returns the slot of a node that was not taken down, or that has left the cluster."""

    outcome: Literal["unused", "gone"]

    def arguments(self) -> tuple[str, ...]:
        """Return the outcome as an option."""
        return (f"--{self.outcome}",)


class Resign(Command, frozen=True, tag="master resign"):
    """Lets another node become master."""


class InspectData(Command, frozen=True, tag="data inspect"):
    """Shows a record of shared data."""

    collection: str
    key: str


class DeleteData(Command, frozen=True, tag="data delete"):
    """Deletes a collection, or only its skipped records."""

    collection: str
    skipped: bool = False


class RetryData(Command, frozen=True, tag="data retry"):
    """Converts parked or skipped records again. `lossy` names the fields that may be lost."""

    collection: str
    key: str = ""
    skipped: bool = False
    lossy: tuple[str, ...] = ()


class ResumeData(Command, frozen=True, tag="data resume"):
    """Ends the pause of conversions and migrations."""


class SkipMigration(Command, frozen=True, tag="data skip-migration"):
    """Counts a migration as done."""

    version: Version
    name: str


class RunMigration(Command, frozen=True, tag="data run-migration"):
    """Lets a migration run that is in doubt, or was missed."""

    version: Version
    name: str
