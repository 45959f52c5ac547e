"""Result of the demo: measurements, and a check of everything that must be true."""

from __future__ import annotations

import msgspec
from msgspec import Struct

from peerupgrade.demo.agents import NEW, OLD, DemoCluster
from peerupgrade.demo.load import NotesLoad
from peerupgrade.demo.service import COLLECTION

# Changes that a master commits while an upgrade finishes by itself, in this order.
_DECISIONS = ["upgrade began", "floor", "raised", "settled", "converted", "completed"]
_FAILURES_SHOWN = 3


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


class DemoReport(Struct):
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

    @classmethod
    def empty(cls, cluster: DemoCluster) -> DemoReport:
        """Return the report before anything was measured."""
        return cls(
            ok=False,
            problems=[],
            cluster=cluster.name,
            requests=Requests(0, 0),
            records=Records(0, 0, 0, {}),
            before=OLD,
            after=NEW,
            operating={},
            switch_s=None,  # from the decision to raise until every node has confirmed it
            upgrade_s=None,  # as the cluster has recorded it
            killed_master=None,
            new_master=None,
            history=[],
            pids=cluster.pids,
        )

    async def examine(self, cluster: DemoCluster, load: NotesLoad) -> None:
        """After the demo's upgrade, check that it went right, and list any failures in `problems`.

        Every note that the client wrote must have kept its value and be in the new format. Every
        node must behave as the new version, and the history must show the expected decisions.
        """
        kept, new_format = await load.verify()
        count, counted = len(load.notes), dict[str, int]()
        self.records = Records(count, kept, new_format, counted)
        state = await cluster.client().cluster()
        for collection in state.collections or ():
            if collection.name == COLLECTION:
                counted |= {k: n for k, n in collection.records_by_format.items() if n}
        if state.last_upgrade is not None:
            self.upgrade_s = state.last_upgrade.duration_s
        committed = (await cluster.client().history(count=1000)).entries[::-1]
        entries = [entry for entry in committed if entry.kind in _DECISIONS]
        while entries and entries[0].kind != _DECISIONS[0]:  # from the time before the upgrade
            entries.pop(0)
        times_ms = {entry.kind: entry.at_ms or 0 for entry in entries}
        history = [(entry.kind, entry.by) for entry in entries]
        self.history = [Committed(*entry) for entry in history]
        self.switch_s = (times_ms.get("settled", 0) - times_ms.get("floor", 0)) / 1000
        checks = {
            f"{kept} of {count} notes kept their value": 0 < count == kept,
            f"{new_format} notes are in the new format": new_format == count,
            f"the store counts notes by format as {counted}": counted == {NEW: count},
            f"the data version is {state.data}": state.data == NEW,
            f"the history is {history}": [kind for kind, _ in history] == _DECISIONS,
        }
        checks |= {
            f"{node.name} operates at {node.member.operating}": node.member.operating == NEW
            for node in cluster.nodes
        }
        self.problems += [problem for problem, is_right in checks.items() if not is_right]

    def conclude(self, cluster: DemoCluster, load: NotesLoad) -> None:
        """Add what is known even if the upgrade has failed."""
        self.requests = Requests(load.answers.total(), load.failed.total())
        self.records = msgspec.structs.replace(self.records, count=len(load.notes))
        self.operating = {node.name: node.member.operating for node in cluster.nodes}
        if reasons := list(load.failed)[:_FAILURES_SHOWN]:
            self.problems.append(f"{self.requests.failed} requests failed: {'; '.join(reasons)}")
        self.ok = not self.problems

    def lines(self) -> list[str]:
        """Return the demo's result as lines of text for the terminal."""
        problems = [f"FAILED: {problem}" for problem in self.problems]
        if self.switch_s is None:
            return problems
        requests, records = self.requests, self.records
        return [
            f"requests   {requests.served:,} served, {requests.failed} failed, through all nodes",
            f"records    {records.kept} of {records.count} have their last acknowledged value",
            f"conversion {records.in_new_format} of {records.count} are in the format of {NEW}",
            f"switch     all nodes operated at {NEW} within {self.switch_s * 1000:,.0f} ms",
            f"decisions  {', '.join(entry.kind for entry in self.history)}",
            "           what they mean: peerupgrade guide rules",
            *problems,
        ]
