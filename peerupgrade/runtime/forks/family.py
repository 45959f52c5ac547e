"""Lets forked processes follow the node of their parent.

Theory of operation: a fork copies a node, but not its thread, so the copy would never learn of a
raise. The child could join the cluster itself, but RQ forks for every job, and ends it without exit
handlers. So a child *follows* its parent through a shared file, without a thread or a connection:

    the parent writes its gate state    The child reads it for each gate and guard.
    the parent locks the first byte   If the child can lock it, the parent has died.
    a child locks a byte for each     The parent confirms a switch only once the bytes of all other
    behaviour of its operations       behaviours are free (R15).

The parent writes before it tests those locks, and a child reads again after it has locked. So
either the parent sees the operation, or the child sees the switch.

A child that needs more than gates does join, and notes its registration in a slot that it keeps
locked. The parent sends the request to leave for each slot whose lock is gone.
"""

from __future__ import annotations

import time
import zlib
from collections import Counter
from collections.abc import Callable
from itertools import count

from msgspec import msgpack
from msgspec.structs import replace

from peerupgrade.adapters.clock import BoottimeClock
from peerupgrade.adapters.threads import unpatched
from peerupgrade.core.membership.lease import RETURN_S
from peerupgrade.core.messages.requests import Leave
from peerupgrade.core.model.versions import Behaviour
from peerupgrade.runtime.forks.shared_file import SharedFile
from peerupgrade.runtime.program.gate_state import NOT_STARTED, GateState

_GATE_STATE, _SLOTS, _BEHAVIOURS = 0, 2**16, 2**32  # offsets in the file
_SLOT_BYTES = 512
_REASON_CHARS_MAX = 1000
_POLL_S = 0.01


def _byte_of(behaviour: Behaviour) -> int:
    keys = " ".join(version.key for version in behaviour if version is not None)
    return _BEHAVIOURS + 1 + zlib.crc32(keys.encode())


class Children:
    """The parent's side. It outlives a start of the node, because children may do so, too."""

    def __init__(self) -> None:
        self.file = SharedFile()
        self.file.try_lock(_GATE_STATE)
        self.told = NOT_STARTED

    def tell(self, gate_state: GateState) -> None:
        """Publish the gate state of the node."""
        if gate_state != self.told:
            self.told = gate_state
            short = replace(gate_state, reason=gate_state.reason[:_REASON_CHARS_MAX])
            self.file.write(_GATE_STATE, msgpack.encode(short))

    def have_finished(self, keep: Behaviour | None) -> bool:
        """Return True if no child runs an operation with a behaviour other than `keep`."""
        if self.file.is_free(_BEHAVIOURS, 0):
            return True
        if keep is None:
            return False
        kept = _byte_of(keep)
        return self.file.is_free(_BEHAVIOURS, kept - _BEHAVIOURS) and self.file.is_free(kept + 1, 0)

    def left_behind(self) -> dict[int, Leave]:
        """Return the registrations of children that have ended, by their slots."""
        found = {}
        for slot in range(_SLOTS, self.file.size, _SLOT_BYTES):
            # A child holds its lock while it lives, and a raise must still wait for its member.
            if self.file.try_lock(slot):  # mutant: living child
                if entry := self.file.read(slot):
                    found[slot] = msgpack.decode(entry, type=Leave)
                self.file.unlock(slot)
        return found

    def forget(self, slot: int) -> None:
        """Free a slot, because its member has left the cluster."""
        self.file.write(slot, b"")


class Parent:
    """A child's side, made from its parent's file and the gate state `known` at the fork."""

    def __init__(self, file: SharedFile, known: GateState) -> None:
        self._file, self._known = file, known
        self._entry = b""
        self._awaited: GateState | None = None
        self._operations = Counter[int]()  # the kernel does not count the locks of one process
        self._counting = unpatched("_thread", "RLock")()
        self._slot: int | None = None
        self._noted: Leave | None = None

    def forked(self) -> Parent:
        """Return the link through which a child of this process follows the same node."""
        return Parent(self._file, self._known)

    def gate_state(self) -> GateState:
        """Return the present gate state of the parent's node."""
        while self._file.is_open:
            entry = self._file.read(_GATE_STATE)
            with self._counting:
                if entry and entry != self._entry:
                    self._entry, self._known = entry, msgpack.decode(entry, type=GateState)
                known = self._known
            # The lock is free only if the parent has died, whose last version may be outdated by
            # now.
            if self._file.try_lock(_GATE_STATE, shared=True):  # mutant: dead parent
                break
            if entry is not None:  # otherwise the parent is writing it
                return known
        if self._known == NOT_STARTED:
            return NOT_STARTED
        reason = "it ran in the parent of this process, which has ended"
        return self._known.ended(reason, is_lost=True)

    def wait_returned(self) -> None:
        """Block briefly while the parent's node expects to be admitted again."""
        deadline_s = BoottimeClock.now_s() + RETURN_S
        while (gate_state := self.gate_state()) != self._awaited:
            now_s = BoottimeClock.now_s()
            if not gate_state.may_be_returning(now_s):
                return
            if now_s >= deadline_s:  # the parent hangs, which must not delay every operation
                self._awaited = gate_state
            time.sleep(_POLL_S)

    def hold(self, behaviour: Behaviour) -> Callable[[], None]:
        """Show the parent that an operation runs here, until the returned function is called."""
        byte = _byte_of(behaviour)

        def release() -> None:
            with self._counting:
                self._operations[byte] -= 1
                if not self._operations[byte]:
                    self._file.unlock(byte)

        with self._counting:
            # Without this lock, the parent would confirm a switch while the operation still runs
            # (R15).
            self._file.share(byte)  # mutant: child guard
            self._operations[byte] += 1
        return release

    def leave_at_end(self, request: Leave | None) -> None:
        """Ask the parent to send this request when this process has ended; None withdraws that."""
        if request == self._noted or not self._file.is_open:
            return
        if self._slot is None:
            self._slot = next(filter(self._claim, count(_SLOTS, _SLOT_BYTES)))
        self._noted = request
        self._file.write(self._slot, msgpack.encode(request) if request else b"")

    def _claim(self, slot: int) -> bool:
        if not self._file.try_lock(slot):
            return False
        if is_taken := bool(self._file.read(slot)):
            self._file.unlock(slot)
        return not is_taken
