"""The state of the whole cluster, as live pages follow it."""

from __future__ import annotations

from peerupgrade.api.structs.base import Freshness, Response
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Cluster, Why
from peerupgrade.api.structs.upgrade import Upgrade


class Headline(Response, frozen=True, kw_only=True):
    """Whether an operator must act.

    Attributes:
        state: `well`, `busy` if no action is needed, `urgent` or `unknown`.
    """

    state: str = ""
    text: str = ""


class Concern(Response, frozen=True, kw_only=True):
    """A blocker, or several that differ only in their node.

    Attributes:
        code, evidence, remedy, in_progress, urgent: as for `Blocker`.
        subjects: names of the nodes, if it concerns any.
        actions: commands in the remedy that the live page can run.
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


class Board(Freshness, frozen=True, kw_only=True):
    """What has changed since the previous message; the first message has everything.

    Attributes:
        name: of the cluster.
        answered_by: name of the answering node.
        cluster, upgrade, why, headline, concerns: null if unchanged.
        members: new and changed members, without the time of their last contact.
        gone: names of former members.
    """

    name: str = ""
    answered_by: str = ""
    cluster: Cluster | None = None
    upgrade: Upgrade | None = None
    why: Why | None = None
    headline: Headline | None = None
    concerns: tuple[Concern, ...] | None = None
    members: tuple[Member, ...] = ()
    gone: tuple[str, ...] = ()
