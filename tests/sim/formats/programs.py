"""A world whose programs differ in their formats, and the checks of their documents (S71, S72).

A payload is the number of its write, followed by the format whose shape it has. The checks look at
the documents and at the releases themselves, never at counters or at what members announce, because
those are what is being tested.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import effects
from peerupgrade.core.messages.inputs import DocumentsConverted, ObservedLatency
from peerupgrade.core.messages.replies import Done, Written
from peerupgrade.core.messages.requests import Commit, Conversion, Put, StoredDocument, Write
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from tests.sim.checks.judging import ViolationError
from tests.sim.machines import observed
from tests.sim.machines.kernel import Kernel, WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.world import World

VERSIONS = ("1.0", "2.0", "3.0", "4.0")  # their texts sort like the versions
KEYS = 30  # more than one batch of a conversion
_HOUR_MS = 3_600_000


@dataclass(frozen=True)
class Release:
    """The formats of each collection, oldest first, and those that lack a `downgrade`."""

    formats: Mapping[str, tuple[str, ...]]
    one_way: frozenset[str] = frozenset()

    def target(self, collection: str, acting: Version | None) -> str:
        """Return the format that this release writes at a version, or "" if it has none."""
        return max(
            (format_ for format_ in self.formats.get(collection, ()) if format_ <= str(acting)),
            default="",
        )

    def converts(self, collection: str, stored: str, target: str) -> bool:
        """True if this release has all functions for a conversion in either direction."""
        known = self.formats.get(collection, ())
        passed = {format_ for format_ in known if target < format_ <= stored}
        return stored in known and target in known and not passed & self.one_way


class FormatWorld(World):
    """A cluster of programs that write all the time, with the formats of their `releases`.

    Attributes:
        is_writing: Whether the programs write by themselves.
        has_lost_data: Whether a server has lost writes that no replica had, after which documents
            in any format may return.
    """

    def __init__(
        self,
        config: WorldConfig,
        rng: Random,
        releases: Sequence[Release],
        *,
        tracing: bool = False,
    ) -> None:
        super().__init__(config, rng, self._check, tracing=tracing)
        self.releases, self.is_writing, self.has_lost_data = releases, True, False
        self._writes = 0
        self._expected: dict[tuple[str, str], tuple[bytes, int]] = {}

    def lowest_supported(self, version: int) -> Version:
        """Return the first version, because by default a release does not declare a lowest one."""
        return self.versions[0]

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Give a starting node the formats of its release."""
        release = self.releases[self.versions.index(config.installed)]
        known = {name: tuple(map(parse_version, texts)) for name, texts in release.formats.items()}
        reversible = {
            name: tuple(format_ for format_ in formats[1:] if format_.text not in release.one_way)
            for name, formats in known.items()
        }
        return replace(config, collections=known, reversible=reversible)

    def start(self, machine: Machine) -> None:
        """Start a node, and its program's writes."""
        super().start(machine)
        self._keep_writing(machine)

    def _keep_writing(self, machine: Machine) -> None:
        if self.is_writing:
            for collection in self.release_of(machine).formats:
                self.write(machine, collection, self.rng.randrange(KEYS))
        self.act_later(machine, self.rng.uniform(0.3, 3.0), partial(self._keep_writing, machine))

    def write(self, machine: Machine, collection: str, key: int) -> None:
        """Send a write, if the node serves and its release has a format for the acting version."""
        membership = machine.membership
        format_ = self.release_of(machine).target(collection, membership.operating)
        if membership.origin is None or not format_:
            return
        self._writes += 1
        # Every other document expires, because a conversion must keep the expiry, too.
        put = Put(f"k{key}", format_, f"{self._writes} {format_}".encode(), key % 2 * _HOUR_MS)
        self.network.request(machine, Write(membership.origin, collection, (put,)), lambda _: None)

    def perform(self, machine: Machine, effect: effects.Effect) -> None:
        """Convert documents so slowly that faults can strike meanwhile."""
        if not isinstance(effect, effects.ConvertDocuments):
            super().perform(machine, effect)
            return
        release, done = self.release_of(machine), []
        for key, stored in effect.documents:
            works = release.converts(effect.collection, stored.format, effect.target)
            error = "" if works and not machine.codec_fails else "the codec failed"
            payload = stored.payload.split()[0] + f" {effect.target}".encode()
            done.append(Conversion(key, stored.format, stored.stamp, payload, error))
        took_s = self.rng.uniform(0.1, 0.6)
        result = DocumentsConverted(effect.call, tuple(done), took_s, ObservedLatency())
        self.feed_result_later(machine, took_s, effect, result)

    def release_of(self, machine: Machine) -> Release:
        """Return the release that a machine's process runs, which may not be the installed one."""
        return self.releases[self.versions.index(machine.membership.config.installed)]

    def documents(self) -> dict[tuple[str, str], StoredDocument]:
        """Return all documents, by collection and key."""
        return {
            (name, key): document
            for store in self.data_stores
            for name, collection in store.state.collections.items()
            for key, document in collection.documents.items()
        }

    def formats(self) -> set[tuple[str, str]]:
        """Return each collection with each format that its documents have."""
        return {(name, document.format) for (name, _), document in self.documents().items()}

    # --- checks -----------------------------------------------------------------------------------

    def _check(self, _world: Kernel, event: observed.Observed) -> None:
        match event:
            case observed.WritesLost() | observed.PartitionRestarted():
                self.has_lost_data |= not self.config.with_replica
                self._expected = self._values()
            case observed.StoreServed(store, Write(_, name, changes), Written()):
                stored = store.state.collections[name].documents
                self._expected |= {
                    (name, change.key): _value(stored[change.key]) for change in changes
                }
            case observed.StoreServed(_, Commit(record=record), Done(), before) if before:
                if self._values() != self._expected:
                    raise ViolationError("S11: a conversion has changed a value or an expiry")
                if before.acting and record.acting and record.acting > before.acting:
                    self._check_raise(record.acting)
            case observed.EffectEmitted(machine, effects.Operate(version)) if version:
                self._check_serving(machine)
            case _:
                pass

    def _values(self) -> dict[tuple[str, str], tuple[bytes, int]]:
        return {place: _value(document) for place, document in self.documents().items()}

    def _check_raise(self, acting: Version) -> None:
        """Check that some member can read each stored format of its collections (S71)."""
        installed = {member.installed for member in self.store.state.members.values()}
        releases = [self.releases[self.versions.index(version)] for version in installed]
        for name, format_ in () if self.has_lost_data else sorted(self.formats()):
            known = {format_ for release in releases for format_ in release.formats.get(name, ())}
            if known and format_ not in known:
                raise ViolationError(f"S71: raised to {acting}, and nobody reads {name} {format_}")

    def _check_serving(self, machine: Machine) -> None:
        """Check that no release begins to serve while documents are too new for it (S72)."""
        installed, release = machine.membership.config.installed, self.release_of(machine)
        for name, format_ in () if self.has_lost_data else sorted(self.formats()):
            # Only the release of the acting version is checked. A newer release that cannot read
            # the documents may serve, because the version never rises to it.
            if name in release.formats and format_ > installed.text and installed == self.acting:
                raise ViolationError(f"S72: {installed} serves, and {name} has format {format_}")


def _value(document: StoredDocument) -> tuple[bytes, int]:
    """Return the number of a document's write and its expiry, which no conversion may change."""
    number, shape = document.payload.split()
    if shape.decode() != document.format:
        raise ViolationError(f"S11: a record of format {document.format} has the shape {shape!r}")
    return number, document.expires_at_ms
