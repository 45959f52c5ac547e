"""Errors, divided by what the caller should do about them.

An error has its own class only if callers handle it differently. Each carries one sentence that
says what is wrong, and in `hint` what to do about it.

The classes for failed programs, time limits and full disks are kinds of `ConfigError`, and have its
exit code.
"""

from __future__ import annotations

import errno
import sys
from enum import IntEnum
from typing import ClassVar, Self

from peerupgrade.base.wording.described import Described
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.base.wording.sentences import with_detail

OUT_OF_FILES = (errno.EMFILE, errno.ENFILE)


class ExitCode(IntEnum):
    """Exit status of the command line, each with its meaning."""

    meaning: str

    def __new__(cls, value: int, meaning: str) -> Self:
        """Create an enum member that compares equal to its number and carries its meaning."""
        member = int.__new__(cls, value)
        member._value_ = value
        member.meaning = meaning
        return member

    OK = 0, "Done."
    FAILURE = 1, "Any error without a code of its own."
    USAGE = 2, "The command line, a setting or the token is wrong."
    REFUSED = 3, "The cluster refused a version, a name or a command."
    NOT_SETTLED = 5, "The cluster answers, but something needs attention."
    UNAVAILABLE = 6, "The store or the node does not answer."
    NOT_FOUND = 7, "Nothing matches."
    INTERNAL = 70, "A bug in peerupgrade."
    INTERRUPTED = 130, "Interrupted."


class PeerUpgradeError(Exception):
    """Base class of all errors that peerupgrade raises on purpose.

    When: never raised itself.
    State after: see the subclass.
    What to do: show `str(error)`, which includes the hint.
    """

    exit_code: ClassVar[ExitCode] = ExitCode.FAILURE

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint
        # Any file or socket can be the one too many, so advice about that one would mislead.
        if isinstance(cause := sys.exception(), OSError) and cause.errno in OUT_OF_FILES:
            self.hint = "raise the limit on open files, which `ulimit -n` shows"

    @property
    def message(self) -> str:
        """The description of the problem without the hint, with any secrets in it masked."""
        return masked(super().__str__())

    def __str__(self) -> str:
        return with_detail(self.message, self.hint)


class ConfigError(PeerUpgradeError):
    """When: a setting is missing or wrong. State after: unchanged. What to do: correct it."""

    exit_code = ExitCode.USAGE


class VersionError(ConfigError):
    """When: a version cannot be read, or contradicts another one. State after: unchanged.

    What to do: correct it as the hint says.
    """


class ProgramError(ConfigError):
    """When: a command or program cannot be started, fails or crashes. State after: unknown.

    What to do: read its output, which is in the hint or in the log.
    """


class TimeLimitError(ConfigError):
    """When: a command or a step takes longer than it may. State after: it may be partly done.

    What to do: find out what it waits for, or raise the limit that the message names.
    """


class DiskError(ConfigError):
    """When: a file cannot be written, for example on a full disk. State after: unchanged.

    What to do: free disk space, or correct the permissions.
    """


class RefusedError(PeerUpgradeError):
    """When: a rule forbids the request. State after: unchanged. What to do: see the hint."""

    exit_code = ExitCode.REFUSED

    def __init__(self, message: str, *, rule: str = "", hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.rule = rule


class UnavailableError(PeerUpgradeError):
    """When: a server does not answer. State after: unknown. What to do: try again later."""

    exit_code = ExitCode.UNAVAILABLE


class ServerRefusesError(UnavailableError):
    """When: a server answers, but refuses the request. State after: unchanged.

    What to do: see the hint; waiting helps only just after a restart or a failover of the store.
    """


class UnansweredGateError(UnavailableError):
    """When: a node without its store does not know whether a gate is open. State after: unchanged.

    What to do: try again later, or on another node. The middlewares reply with the status 503.
    """


class NotFoundError(PeerUpgradeError):
    """When: nothing has the given name. State after: unchanged. What to do: correct the name."""

    exit_code = ExitCode.NOT_FOUND


class UnknownMemberError(NotFoundError):
    """When: the cluster has no member of the given name. State after: unchanged.

    What to do: correct the name.
    """

    # `args` holds the name and not the message, because a copy or a pickle passes it in again.
    def __init__(self, name: str) -> None:
        super().__init__(name, hint="peerupgrade members lists them")

    @property
    def message(self) -> str:
        """The description of the problem, without the hint."""
        return masked(f"there is no member {self.args[0]!r}")


class NodeError(PeerUpgradeError):
    """When: a node failed during a request. State after: unknown. What to do: read its log."""


class SuspendedError(PeerUpgradeError):
    """When: the node may not serve now. State after: unchanged. What to do: retry."""

    exit_code = ExitCode.NOT_SETTLED


class StaleVersionError(PeerUpgradeError):
    """When: a node writes shared data at an old version, or after its membership has ended.

    State after: nothing was written. What to do: read the record again, then retry the write.
    """

    exit_code = ExitCode.NOT_SETTLED


class OutageError(StaleVersionError, UnavailableError):
    """When: a node may not write, because its store is down or has not confirmed it again yet.

    State after: nothing was written. What to do: try again later. It is both an `UnavailableError`
    and a `StaleVersionError`.
    """


class ConflictError(PeerUpgradeError):
    """When: a record has changed since it was read. State after: nothing was written.

    What to do: read the record again, then retry the write.
    """

    exit_code = ExitCode.REFUSED


class DataError(PeerUpgradeError):
    """When: stored data cannot be read. State after: unchanged. What to do: see the hint."""


class FrameFault(Described):
    """The reasons for which a node refuses a gossip packet."""

    TOO_SHORT = "too_short", "It is truncated."
    TOO_LARGE = "too_large", "It exceeds the maximum size."
    NOT_A_FRAME = "not_a_frame", "Another program has sent it."
    NEWER_VERSION = "newer_version", "It needs a newer peerupgrade."
    PLAIN = "plain", "It is not encrypted."
    UNKNOWN_KEY = "unknown_key", "Its key is not in the keyring."
    NOT_AUTHENTIC = "not_authentic", "It is damaged, forged, or from another cluster."
    REPLAYED = "replayed", "It was received before, or is too old to tell."
    UNKNOWN_KIND = "unknown_kind", "Only a newer peerupgrade knows this kind of packet."
    MALFORMED = "malformed", "It is authentic, but invalid."
    TOO_MANY = "too_many", "One source exceeds its limit."
    TOO_SLOW = "too_slow", "The stream did not end in time."


class FrameError(PeerUpgradeError):
    """When: a node refuses a packet from the network. State after: unchanged.

    What to do: count the packet under the reason in `fault`; do not answer the sender.
    """

    def __init__(self, fault: FrameFault, message: str) -> None:
        super().__init__(message)
        self.fault = fault
