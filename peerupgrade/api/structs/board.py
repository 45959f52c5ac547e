"""The updates that a node sends to the live page in a browser: the state of the whole cluster."""

from __future__ import annotations

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.members import ExcludedMember, Member, Slot
from peerupgrade.api.structs.status import Cluster, Concern, Finding, Why
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.core.assessment.values import State


class Headline(Response, frozen=True, kw_only=True):
    """A summary of the cluster in one line, which says whether an operator must act.

    Attributes:
        state: `well`, `busy` (an upgrade is unfinished, and nothing is urgent), `urgent` or
            `unknown`.
        verdict: The state of the verdict, which tells the kinds of `busy` apart.
        shown_text: The same as `text`.
        stopped: Whether an aborted or rolled back rollout has left the upgrade unfinished.
    """

    state: str = ""
    text: str = ""
    shown_text: str = ""
    stopped: bool = False
    verdict: State = State.UNKNOWN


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
