"""What an agent remembers about the starts of a program that it does not run itself (R101).

Theory of operation: a program loads the release that is installed when it starts. From outside, a
start shows as a new listening socket at a probed port. So each socket is credited to the release
that was installed when the agent first saw it. Times prove nothing, because a reload renews the
workers of a server whether or not it loads new code.

Old and new sockets can share a port during a graceful restart. The new release counts only once it
has the port to itself. One such port is enough, because another may belong to a proxy.
"""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import TypeAlias

import msgspec
from msgspec import Struct

from peerupgrade.core.model.member import LastStart

Listeners: TypeAlias = Mapping[int, AbstractSet[str]]  # the listening sockets of each probed port


class KnownStarts(Struct, frozen=True):
    """The latest start of a program that its agent knows of.

    Attributes:
        release: The release that was installed then. A new host begins with the one that it has.
        ports: For each probed port, the sockets that were last seen there, with their releases.
    """

    release: str
    ports: Mapping[int, Mapping[str, str]] = msgspec.field(default_factory=dict)

    @property
    def has_port(self) -> bool:
        """True if the program was seen at a port, so that its next start will show."""
        return any(self.ports.values())

    def is_current(self, listeners: Listeners) -> bool:
        """True if there is nothing to learn from these sockets."""
        return listeners.keys() == self.ports.keys() and all(
            not sockets or sockets == self.ports[port].keys() for port, sockets in listeners.items()
        )

    def after_seeing(self, listeners: Listeners, installed: str) -> KnownStarts:
        """Credit the sockets that are new to the release that is installed now."""
        release, ports = self.release, {}
        for port, sockets in listeners.items():
            known = self.ports.get(port)
            if known is None:  # its probe is new, but its sockets may be of any age
                ports[port] = dict.fromkeys(sockets, self.release)
                continue
            ports[port] = {one: known.get(one, installed) for one in sockets} or dict(known)
            # A socket that has outlived the installation may still belong to the old code.
            # mutant: R101 socket
            if ports[port] != known and set(ports[port].values()) == {installed}:
                release = installed
        return KnownStarts(release, ports)

    def after_start(self, installed: str) -> KnownStarts:
        """Note a certain start. The sockets may be the same, if a service manager holds them."""
        ports = {port: dict.fromkeys(known, installed) for port, known in self.ports.items()}
        return KnownStarts(installed, ports)

    def report(self, *, restarts: bool) -> LastStart | None:
        """Return what to tell the cluster; None if the agent may have no program at all."""
        return LastStart(self.release, self.has_port) if restarts or self.has_port else None
