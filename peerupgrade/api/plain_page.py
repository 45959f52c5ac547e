"""The status of a cluster as a page without scripts."""

from __future__ import annotations

from collections.abc import Iterable
from html import escape

from peerupgrade.api.concerns import shown_headline
from peerupgrade.api.member_states import shown_state
from peerupgrade.api.structs.members import Members
from peerupgrade.api.structs.status import Cluster, Why
from peerupgrade.api.structs.upgrade import Upgrade
from peerupgrade.guide.html import make_document


def plain_page(cluster: Cluster, members: Members, why: Why, upgrade: Upgrade) -> str:
    """Render the status of the cluster as an HTML page for browsers without JavaScript."""
    headline = shown_headline(why.blockers, upgrade, members.members)
    facts = (
        ("acting version", cluster.acting or "none yet"),
        ("rising to", cluster.raising_to or "-"),
        ("data version", cluster.data or "-"),
        ("master", cluster.master or "none"),
        *((f"job {job.name}", f"{job.state} on {job.node or 'no node'}") for job in cluster.jobs),
        ("hold", f"{cluster.hold.by}: {cluster.hold.reason}" if cluster.hold else "none"),
        ("as of", cluster.as_of or "-"),
    )
    rows = (
        (
            member.name,
            member.zone,
            member.installed,
            member.operating or "-",
            shown_state(member.state).replace("_", " "),
        )
        for member in members.members
    )
    waits = ((blocker.subject, blocker.evidence, blocker.remedy) for blocker in why.blockers or ())
    return make_document(
        "Status",
        f"<h1>Status</h1>\n<p><strong>{escape(headline.text)}</strong></p>\n"
        f"<p>{escape(cluster.note)}</p>\n"
        f"{_table(('', ''), facts)}\n<h2>What it waits for</h2>\n"
        f"{_table(('about', 'what is the case', 'what to do'), waits)}\n<h2>Nodes</h2>\n"
        f"{_table(('node', 'zone', 'installed', 'operates at', 'state'), rows)}",
        "../guide/",
    )


def _table(heads: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    lines = [f"<tr>{''.join(f'<th>{escape(head)}</th>' for head in heads)}</tr>"]
    lines += [f"<tr>{''.join(f'<td>{escape(cell)}</td>' for cell in row)}</tr>" for row in rows]
    return f"<table>{''.join(lines)}</table>"
