"""How a node finds others to gossip with.

A new node asks the store for the addresses of a few members, and sends them its table. The master
also looks for members that its gossip does not know. So groups of nodes that were separated, or
that found no others when they joined, become one again without further requests to the store. A
member that does not answer is probed like a known node, and fails if it is gone.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from peerupgrade.core.messages.effects import CallStore, Effect, Requester
from peerupgrade.core.messages.packets import Condition, Heartbeat
from peerupgrade.core.messages.replies import Reply, SeedsFound
from peerupgrade.core.messages.requests import FindSeeds
from peerupgrade.core.model.chance import Rng
from peerupgrade.core.model.member import Member, MembershipState

_SEARCH_S = 2.0  # between two attempts to find a node
_SEARCHES_MAX = 3  # answers of the store, after which the fault is probably a port or a key
_INTRODUCTION_S = 60.0  # between two introductions to members that do not answer
_ANSWER_S = 5.0  # how long a member may take to answer an introduction


@dataclass(slots=True)
class Discovery:
    """A node's search for other nodes to gossip with.

    `join` has the addresses from the node's settings. Further addresses come from the store, but
    only those in the node's own `network`.
    """

    join: tuple[str, ...] = ()
    network: str = ""
    is_introduced: bool = False  # another node has sent its table
    _is_searching: bool = False
    _search_not_before_s: float = 0.0
    _searches: int = 0
    _found: tuple[str, ...] = ()  # in the latest search
    _introduce_not_before_s: float = 0.0
    _introduced: frozenset[str] = frozenset()  # members unknown at the last comparison

    def begin(self, now: float) -> None:
        """Start looking for other nodes to ping, so that the store is asked for their addresses."""
        self._is_searching, self._search_not_before_s, self._searches = True, now, 0

    def table_received(self) -> None:
        """End the search for peers, because another node has sent its list of nodes."""
        self.is_introduced, self._is_searching = True, False

    def request_seeds(self, now: float, node_id: str, rng: Rng) -> list[Effect]:
        """Ask the store for the addresses of other members, if it is time to."""
        if not self._is_due(now) or self._searches >= _SEARCHES_MAX:
            return []
        self._search_not_before_s = now + _SEARCH_S
        request = FindSeeds(node_id, rng.getrandbits(32), self.network)
        return [CallStore(Requester.GOSSIP, request, 0)]

    def addresses_to_retry(self, now: float) -> tuple[str, ...]:
        """Return the addresses of the last search, once the store has been asked often enough.

        Broken gossip can last for months, and must not keep the store busy. If the addresses change
        meanwhile, the master finds this node.
        """
        if not self._is_due(now) or self._searches < _SEARCHES_MAX:
            return ()
        self._search_not_before_s = now + _SEARCH_S
        return self._found

    def _is_due(self, now: float) -> bool:
        return self._is_searching and now >= self._search_not_before_s

    def found_addresses(self, now: float, reply: Reply) -> tuple[str, ...]:
        """Return the gossip addresses to try: the configured ones, and those from the store.

        The search ends if neither source has any, because nodes that join later will find this one.
        """
        seeds = reply.addresses if isinstance(reply, SeedsFound) else None
        if seeds == () and not self.join:
            self._is_searching = False  # nodes that join later will find this one
        self._search_not_before_s = now + _SEARCH_S
        self._searches += seeds is not None
        self._found = (*self.join, *(seeds or ()))
        return self._found

    def unknown_members(
        self,
        now: float,
        members: Mapping[str, Member],
        known: Mapping[str, Heartbeat],
        unverified_since_ms: int,
    ) -> tuple[dict[str, str], list[Member]]:
        """Find the store's members that are not among the nodes `known` to gossip.

        The result is a pair. First come the gossip addresses of these members, by name. Second come
        the serving ones among them that were contacted last time, and have not answered. Both are
        empty if the last search was too recent.

        A member is ignored if its entry is older than `unverified_since_ms`, when the store was
        last found to have restarted or been replaced. Its address may belong to another cluster.
        """
        if now < self._introduce_not_before_s:
            return {}, []
        unknown = {
            member.id: member.gossip
            for member in members.values()
            if _is_unknown(member, known.get(member.id))
            and member.gossips_here(unverified_since_ms)
            and member.gossips_in(self.network)
        }
        silent = [members[name] for name in unknown if name in self._introduced]
        are_all_silent = 0 < len(silent) == len(unknown)
        self._introduce_not_before_s = now + (_INTRODUCTION_S if are_all_silent else _ANSWER_S)
        self._introduced = frozenset(unknown)
        return unknown, [
            member for member in silent if member.membership is MembershipState.SERVING
        ]


def _is_unknown(member: Member, heard: Heartbeat | None) -> bool:
    """True if gossip has never heard of a member, or has missed that it has joined again.

    Nobody pings a node that has left. It may not find the others either, because a restarted store
    has no addresses for the first node that returns to it.
    """
    if heard is None:
        return True
    return heard.condition is Condition.LEFT and heard.incarnation < member.incarnation
