"""Result of the demo: measurements, and a check of everything that must be true."""

from __future__ import annotations

from dataclasses import dataclass, field

import msgspec
from msgspec import Struct

from peerupgrade.lab.demo.agents import NEW, OLD, DemoCluster
from peerupgrade.lab.demo.load import LoadGenerator
from peerupgrade.lab.demo.service import COLLECTION

# Changes that a master commits while an upgrade finishes by itself, in this order.
_DECISIONS = ["upgrade began", "floor", "raised", "settled", "converted", "completed"]


class Requests(Struct, frozen=True):
    """The numbers of served and failed requests in the demo's JSON report."""

    served: int
    failed: int


class Records(Struct, frozen=True):
    """The counts of notes, the texts that the demo's service stores, in the demo's JSON report.

    `count` notes were written, of which `kept` have their last value on every node. Of those,
    `in_new_format` were converted to the format of the new release. `counted_by_format` is the
    number of notes in each format according to the store.
    """

    count: int
    kept: int
    in_new_format: int
    counted_by_format: dict[str, int]


class Committed(Struct, frozen=True):
    """A change to the cluster's state, taken from its history, and who made the change."""

    kind: str
    by: str


class DemoReport(Struct, frozen=True):
    """The JSON output of `peerupgrade demo --json`.

    Attributes:
        ok: Whether all checks of the demo have passed; otherwise `problems` says what was wrong.
        before, after: The old and the new acting version, called `from` and `to` in JSON.
        operating: The version that each node behaves as.
        killed_master: The node whose agent was killed while the master ran there; null if none was.
        new_master: The member that became master after that.
        pids: The process ids of the demo.
    """

    ok: bool
    problems: list[str]
    cluster: str
    requests: Requests
    records: Records
    before: str = msgspec.field(name="from")
    after: str = msgspec.field(name="to")
    operating: dict[str, str | None]
    switch_s: float | None
    upgrade_s: float | None
    killed_master: str | None
    new_master: str | None
    history: list[Committed]
    pids: list[int]


@dataclass(slots=True)
class DemoResult:
    """The measurements of one run of the demo, and the problems that its checks have found.

    During the demo's upgrade, a client writes short texts, called notes, through all nodes.

    Attributes:
        kept: The number of notes that have their last acknowledged value on every node.
        new_format: How many of those are stored in the new format.
        counted: The number of notes by format, as counted by the store.
        switch_s: The time from the decision to raise the acting version until every node had
            confirmed it.
        upgrade_s: The duration of the whole upgrade, as recorded by the cluster.
        killed: The node whose agent was killed while the master ran there.
        successor: The member that became master after that.
        history: The changes that the cluster committed to finish the upgrade, with their authors.
        problems: Descriptions of the checks that failed.
    """

    kept: int = 0
    new_format: int = 0
    counted: dict[str, int] = field(default_factory=dict)
    switch_s: float | None = None
    upgrade_s: float | None = None
    killed: str = ""
    successor: str = ""
    history: list[tuple[str, str]] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    async def examine(self, cluster: DemoCluster, load: LoadGenerator) -> None:
        """After the demo's upgrade, check that it went right, and list any failures in `problems`.

        Every note that the client wrote must have kept its value and be in the new format. Every
        node must behave as the new version, and the history must show the expected decisions.
        """
        self.kept, self.new_format = await load.verify()
        state = await cluster.client().cluster()
        for collection in state.collections or ():
            if collection.name == COLLECTION:
                self.counted = {k: n for k, n in collection.records_by_format.items() if n}
        if state.last_upgrade is not None:
            self.upgrade_s = state.last_upgrade.duration_s
        committed = (await cluster.client().history(count=1000)).entries[::-1]
        entries = [entry for entry in committed if entry.kind in _DECISIONS]
        while entries and entries[0].kind != _DECISIONS[0]:  # from the time before the upgrade
            entries.pop(0)
        times_ms = {entry.kind: entry.at_ms or 0 for entry in entries}
        self.history = [(entry.kind, entry.by) for entry in entries]
        self.switch_s = (times_ms.get("settled", 0) - times_ms.get("floor", 0)) / 1000
        count = len(load.notes)
        checks = {
            f"{self.kept} of {count} notes kept their value": 0 < count == self.kept,
            f"{self.new_format} notes are in the new format": self.new_format == count,
            f"the store counts notes by format as {self.counted}": self.counted == {NEW: count},
            f"the data version is {state.data}": state.data == NEW,
            f"the history is {self.history}": [kind for kind, _ in self.history] == _DECISIONS,
        }
        checks |= {
            f"{node.name} operates at {node.member.operating}": node.member.operating == NEW
            for node in cluster.nodes
        }
        self.problems += [problem for problem, is_right in checks.items() if not is_right]

    def report(self, cluster: DemoCluster, load: LoadGenerator) -> DemoReport:
        """Convert the demo's result to the report that `--json` prints."""
        return DemoReport(
            ok=not self.problems,
            problems=self.problems,
            cluster=cluster.name,
            requests=Requests(load.served, load.failed),
            records=Records(len(load.notes), self.kept, self.new_format, self.counted),
            before=OLD,
            after=NEW,
            operating={node.name: node.member.operating for node in cluster.nodes},
            switch_s=self.switch_s,
            upgrade_s=self.upgrade_s,
            killed_master=self.killed or None,
            new_master=self.successor or None,
            history=[Committed(kind, by) for kind, by in self.history],
            pids=cluster.pids,
        )

    def lines(self, load: LoadGenerator) -> list[str]:
        """Return the demo's result as lines of text for the terminal."""
        problems = [f"FAILED: {problem}" for problem in self.problems]
        if self.switch_s is None:
            return problems
        return [
            f"requests   {load.served:,} served, {load.failed} failed, through all nodes",
            f"records    {self.kept} of {len(load.notes)} have their last acknowledged value",
            f"conversion {self.new_format} of {len(load.notes)} are in the format of {NEW}",
            f"switch     all nodes operated at {NEW} within {self.switch_s * 1000:,.0f} ms",
            f"decisions  {', '.join(kind for kind, _ in self.history)}",
            "           what they mean: peerupgrade guide guarantees",
            *problems,
        ]
