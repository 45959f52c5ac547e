"""A node that says what a test tells it to say, and a real server over it."""

import asyncio
import contextlib
import threading
from collections import Counter

from peerupgrade.adapters.ports import SendFault, Traffic
from peerupgrade.api.node_output import NodeEvent, OutputLine
from peerupgrade.api.server import HttpServer
from peerupgrade.api.structs.status import Finding
from peerupgrade.api.tokens import Scope, Token
from peerupgrade.base.telemetry.measurements import Measurements
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.data.rehearsal import Rehearsal
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.explain.raise_timeline import RaiseTimeline
from peerupgrade.core.gossip.view import GossipView, Sighting
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.messages.replies import Done, Resolved, View
from peerupgrade.core.messages.requests import Resolve
from peerupgrade.core.model.collections import Parked
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Member, MembershipState, Slot, Tombstone
from peerupgrade.core.model.record import ClusterRecord, CompletedUpgrade, UpgradeInProgress
from peerupgrade.core.model.schemes import PEP440, parse_version
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import exclude, install
from peerupgrade.core.planning.back_conversions import plan_back_conversions
from peerupgrade.core.reasons import member_reasons
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.errors import FrameFault, UnknownMemberError
from tests.support.values import replace

V1, V2 = parse_version("1.0"), parse_version("2.0")
NOW_MS = 1_780_000_000_123  # of the store's clock; 2026-05-28T20:26:40.123Z
HOUR_MS = 3_600_000

RECORD = ClusterRecord(
    generation="g1",
    revision=12,
    epoch=4,
    master="n1",
    acting=V1,
    floor=V1,
    prepared=V1,
    data=V1,
    lowest=V1,
    raised_revision=7,
    settled_revision=7,
    raised_at_ms=NOW_MS - 50 * HOUR_MS,
    upgrade=UpgradeInProgress("1.0", NOW_MS - 2 * HOUR_MS),
    completion=CompletedUpgrade("0.9", "1.0", NOW_MS - 51 * HOUR_MS, NOW_MS - 50 * HOUR_MS),
    identity="server1",
)
TIMELINE = RaiseTimeline(
    version="1.0",
    before="0.9",
    master="n1",
    at_ms=NOW_MS - 50 * HOUR_MS,
    nodes=2,
    acknowledged_ms=(1.5, 2.5),
    raised_ms=3.25,
    confirmed_ms=(5.5, 8.0),
    settled_ms=9.75,
    slowest=(("n2", 8.0), ("n1", 5.5)),
)
HOLD = Hold("ann@desk", "month-end closing", NOW_MS - HOUR_MS, NOW_MS + HOUR_MS)
AT_2 = replace(  # after the upgrade
    RECORD,
    acting=V2,
    floor=V2,
    data=V2,
    upgrade=None,
    settled_revision=RECORD.raised_revision,
)
_PROBED = {"release": "0.6.0", "reports_probes": True, "asks_version": True}
MEMBERS = {
    "n1": Member(
        *("n1", 3, "proof-of-n1", V2, V1, MembershipState.SERVING, 12, V1, 7),
        address="10.0.0.1:1",
        **_PROBED,
    ),
    "n2": Member(
        *("n2", 1, "proof-of-n2", V1, V1, MembershipState.SERVING, 12, V1, 7),
        lease_ms=30_000,
        **_PROBED,
    ),
}
SNAPSHOT = Snapshot(
    RECORD,
    MEMBERS,
    members_revision=9,
    now_ms=NOW_MS,
    identity="server1",
    excluded={"n3": Tombstone("n3", 2, "proof-of-n3", "ann@desk", "disk broken", NOW_MS - 60_000)},
    slots={"n2": Slot("n2", "bob@desk", NOW_MS - 5_000, 1)},
)
OLDER = Blocker(
    member_reasons.older_version.code,
    "n2",
    NOW_MS - 2 * HOUR_MS,
    "n2 has 1.0 installed, the newest is 2.0",
    (install("2.0", "n2"), exclude("n2")),
)
GOSSIP = GossipView(
    "n1",
    "10.0.0.1:7946",
    {
        "n1": Sighting(
            Heartbeat("n1", 3, 5, "2.0", "1.0", "10.0.0.1:7946", operating="1.0", zone="east"),
        ),
        "n2": Sighting(
            Heartbeat(
                *("n2", 1, 9, "1.0", "1.0", "10.0.0.2:7946", Condition.SUSPECT, "1.0"),
                reported_by="n4",
                zone="west",
                labels={"rack": "7"},
            ),
            last_contact_s=12.34567,
            rtt_s=0.0004321,
        ),
        "n4": Sighting(
            Heartbeat("n4", 1, 1, "2.0", "1.0", "10.0.0.4:7946", zone="west"), last_contact_s=0.25
        ),
    },
    {"n2": Condition.SUSPECT},
)
TRAFFIC = Traffic(
    sent=120,
    sent_bytes=9_876,
    received=118,
    unsent=Counter({SendFault.NO_ROUTE: 1}),
    refused=Counter({FrameFault.UNKNOWN_KEY: 3, FrameFault.PLAIN: 2}),
)


class FakeNode:
    """Satisfies `NodeView`; every answer is an attribute, every command is noted in `asked`."""

    scheme, cluster = PEP440, "web"
    followers = 0

    def __init__(self):
        self.node_status = NodeStatus(
            name="n1",
            state=NodeState.OPERATING,
            reason="",
            rule="",
            installed=V2,
            lowest=V1,
            operating=V1,
            acting=V1,
            incarnation=3,
            epoch=4,
            record=RECORD,
            store_failure="",
            quorum_lost=False,
            failure="",
            step_failure="",
            since_heartbeat_s=0.5,
            suspended_s=0.0,
            store_unreachable_s=0.0,
            quorum_lost_s=0.0,
        )
        self.is_live = True
        self.measured, self.guarded = Measurements(), 0
        self.rehearsals, self.failing = [], {}
        self.the_report = ClusterReport(
            (OLDER,), True, NOW_MS, "", SNAPSHOT, NOW_MS, Liveness({"n2": Verdict.SUSPECTED})
        )
        self.entries = [
            {
                "id": "5-0",
                "at_ms": str(NOW_MS),
                "kind": "raised",
                "by": "n1",
                "epoch": "4",
                "revision": "7",
                "before": "0.9",
                "after": "1.0",
                "inputs": "1.0: n1, n2",
            }
        ]
        self.timelines = [TIMELINE]
        self.lines = [OutputLine(NOW_MS * 1000, "install_command", "unpacked 2.0")]
        self.the_gossip = GOSSIP
        self.findings = [
            Finding("ok", "store", "answers in 0.4 ms"),
            Finding("warning", "n2", "runs another release of peerupgrade", "install the same"),
        ]
        self.reply = Done(View(replace(RECORD, hold=HOLD), "server1"))
        self.resolved = Resolved(1)
        self.error = None
        self.master = True
        self.asked = []
        self.refused, self.receivers = [], {"notify_url": ""}
        self.streams = []  # one queue for each listener
        self.newer = None  # set by a test to end a long poll

    def status(self):
        return self.node_status

    def live(self):
        return self.is_live

    def _fail(self):
        if self.error is not None:
            raise self.error

    def knows(self, *, silent=(), **changes):
        """The store's snapshot, changed; `silent`: the nodes that do not answer its gossip."""
        self.the_report = replace(
            self.the_report, snapshot=replace(self.the_report.snapshot, **changes)
        )
        beats = [
            Heartbeat(
                name,
                1,
                1,
                "1.0",
                "1.0",
                "10.0.0.9:1",
                Condition.FAILED if name in silent else Condition.ALIVE,
            )
            for name in self.the_report.snapshot.members
        ]
        sightings = {one.id: Sighting(one) for one in beats}
        not_alive = dict.fromkeys(sightings.keys() & silent, Condition.FAILED)
        self.the_gossip = replace(GOSSIP, sightings=sightings, not_alive=not_alive)
        liveness = Liveness(dict.fromkeys(not_alive, Verdict.DOWN))
        self.the_report = replace(self.the_report, liveness=liveness)

    def gossip(self):
        return self.the_gossip

    def traffic(self):
        return TRAFFIC if self.the_gossip is not None else None

    async def report(self):
        self._fail()
        return self.the_report

    async def call_roll(self):
        self._fail()
        return self.the_report.snapshot, self.the_report.liveness

    def cached_report(self):
        return self.the_report

    def measurements(self):
        return self.measured, self.guarded

    async def follow(self):
        self.followers += 1
        try:
            while True:
                yield self.the_report
                await asyncio.sleep(0.02)
        finally:
            self.followers -= 1

    async def read_scheme(self):
        return self.scheme

    async def history(self, count):
        self._fail()
        return self.entries[:count]

    def output(self, newer_than, count):
        return [line for line in self.lines if line.id > newer_than][:count]

    async def raises(self):
        self._fail()
        return self.timelines

    @property
    def shared_data(self):
        return self

    async def preview_back_conversion(self, snapshot, version, liveness, _sample):
        return plan_back_conversions(snapshot, version, liveness)

    async def rehearse_part(self, _snapshot, version, _liveness, name, _part):
        self._fail()
        return Rehearsal(name, version.text, {})

    async def parked(self, _collection, _key):
        self._fail()
        return Parked("1.0", "KeyError: 'text'", NOW_MS), "{}"

    async def orphaned(self, _collection):
        self._fail()
        return []

    async def delete_orphaned(self, *request):
        self.asked.append(request)
        return 0

    async def submit(self, request):
        self.asked.append(request)
        self._fail()
        return self.resolved if isinstance(request, Resolve) else self.reply

    async def run_command(self, asked):
        self.asked.append(asked)
        self._fail()
        asked = getattr(asked, "command", asked)  # if it names its rollout
        if getattr(asked, "node", "n1") not in {*MEMBERS, *self.the_report.snapshot.members}:
            raise UnknownMemberError(asked.node)
        return self.reply

    async def exclude(self, name, by, reason, confirm_stopped):
        self.asked.append((name, by, reason, confirm_stopped))
        self._fail()
        if name not in MEMBERS:
            raise UnknownMemberError(name)

    async def resign(self):
        self.asked.append("resign")
        return self.master

    async def set_away(self, away):
        self.asked.append(("away", away))

    async def wait_newer(self, revision, timeout_s):
        self.asked.append((revision, timeout_s))
        if self.newer is not None:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.newer.wait(), timeout_s)
        return self.node_status.record

    async def events(self):
        queue = asyncio.Queue()
        self.streams.append(queue)
        try:
            while True:
                yield await queue.get()
        finally:
            self.streams.remove(queue)

    async def rehearse(self, version, sample):
        self.asked.append((version, sample))
        self._fail()
        return self.rehearsals

    async def lowest_supported_by(self, version):
        return ""

    async def failing_commands(self, version):
        return self.failing

    async def missed_migrations(self, report):
        return []

    async def refused_notifications(self):
        return self.refused

    async def notify(self, text, by):
        self.asked.append((text, by))
        return self.receivers

    async def doctor(self):
        self._fail()
        return self.findings

    def store_is_away(self):
        note = "the store does not answer (timed out); known as of 20:26:40"
        self.the_report = replace(self.the_report, live=False, as_of_ms=NOW_MS - 5000, note=note)


def event(text, detail="", sentence=""):
    return NodeEvent(NOW_MS, "n1", text, detail, 12, sentence)


def tokens(text):
    """The node's own token; none if it is empty."""
    return [Token(text.encode(), Scope.ADMIN)] if text else []


@contextlib.contextmanager
def serving(node, *, listen="127.0.0.1:0", token="secret", others=()):
    """A real server in a thread of its own; gives its URL and its event loop."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()

    async def start():
        server = HttpServer(node, listen, [*tokens(token), *others])
        return server, await server.start()

    try:
        server, url = asyncio.run_coroutine_threadsafe(start(), loop).result(10)
        try:
            yield url, loop
        finally:
            asyncio.run_coroutine_threadsafe(server.stop(), loop).result(10)
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
