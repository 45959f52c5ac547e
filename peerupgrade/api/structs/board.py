"""The updates that a node sends to the live page in a browser: the state of the whole cluster."""

from __future__ import annotations

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.members import ExcludedMember, Member, Slot
from peerupgrade.api.structs.status import Cluster, Finding, Why
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.core.model.ways import Way


class Headline(Response, frozen=True, kw_only=True):
    """A summary of the cluster in one line, which says whether an operator must act.

    Attributes:
        state: `well`, `busy` (an upgrade is unfinished, and nothing is urgent), `urgent` or
            `unknown`.
        shown_text: The text in the words of the command line and the live page.
        stopped: Whether an aborted or rolled back rollout has left the upgrade unfinished.
    """

    state: str = ""
    text: str = ""
    shown_text: str = ""
    stopped: bool = False


class Concern(Response, frozen=True, kw_only=True):
    """A reason why an upgrade has not finished, merged for all nodes to which it applies.

    Attributes:
        code: The kind of reason.
        evidence: What was observed.
        remedy: What to do about it.
        in_progress: Whether the cluster is working on it, and needs no operator.
        urgent: Whether something has gone wrong, and an operator must act.
        subjects: The names of the affected nodes, if there are any.
        actions: The commands in the remedy that the live page can run.
        ways: The remedy as values, the best first.
    """

    code: str = ""
    subjects: tuple[str, ...] = ()
    since: str | None = None
    since_ms: int | None = None
    evidence: str = ""
    remedy: str = ""
    in_progress: bool = False
    urgent: bool = False
    actions: tuple[str, ...] = ()
    ways: tuple[Way, ...] = ()


class Board(Freshness, frozen=True, kw_only=True):
    """An update for the live page: the whole cluster state at first, then only what has changed.

    The parts of the page are the cluster's state, the rollout, the blockers (`why`), a summary in
    one line (`headline`), those blockers in groups (`concerns`), and all that is wrong or in doubt
    but blocks nothing (`warnings`).

    Attributes:
        name: The name of the cluster.
        answered_by: The name of the answering node.
        cluster, upgrade, why, headline, concerns, warnings: The new content of this part of the
            page, or null if it is unchanged.
        excluded, slots: The same as in the list of members, or null if they are unchanged. The
            holder of a slot is named in the words of the command line.
        members: New and changed members, without the time of their last contact.
        gone: The names of former members.
    """

    name: str = ""
    answered_by: str = ""
    cluster: Cluster | None = None
    upgrade: Upgrade | None = None
    why: Why | None = None
    headline: Headline | None = None
    concerns: tuple[Concern, ...] | None = None
    warnings: tuple[Finding, ...] | None = None
    excluded: tuple[ExcludedMember, ...] | None = None
    slots: tuple[Slot, ...] | None = None
    members: tuple[Member, ...] = ()
    gone: tuple[str, ...] = ()
