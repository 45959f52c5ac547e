"""The status of a cluster as a page without scripts."""

from __future__ import annotations

from collections.abc import Iterable
from html import escape

from peerupgrade.api.structs.members import Members
from peerupgrade.api.structs.status import Cluster
from peerupgrade.core.assessment.assess import Assessment
from peerupgrade.core.assessment.member_states import shown_state
from peerupgrade.guide.html import make_document


def plain_page(cluster: Cluster, members: Members, assessment: Assessment) -> str:
    """Render the status of the cluster as an HTML page for browsers without JavaScript."""
    facts = (
        ("acting version", cluster.acting or "none yet"),
        ("rising to", cluster.raising_to or "-"),
        ("data version", cluster.data or "-"),
        ("master", cluster.master or "none"),
        *((f"job {job.name}", f"{job.state} on {job.node or 'no node'}") for job in cluster.jobs),
        ("hold", "; ".join(f"{one.by}: {one.reason}" for one in cluster.holds) or "none"),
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
    waits = ((", ".join(one.subjects), one.evidence, one.remedy) for one in assessment.blockers)
    notes = (
        *(f"Warning: {one.text}. What to do: {one.hint}" for one in assessment.warnings),
        *(f"Not checked: {one.text}. What to do: {one.hint}" for one in assessment.unchecked),
    )
    paragraphs = "".join(f"<p>{escape(text)}</p>\n" for text in (cluster.note, *notes))
    return make_document(
        "Status",
        f"<h1>Status</h1>\n<p><strong>{escape(assessment.verdict.shown_text)}</strong></p>\n"
        f"{paragraphs}{_table(('', ''), facts)}\n<h2>What it waits for</h2>\n"
        f"{_table(('about', 'what is the case', 'what to do'), waits)}\n<h2>Nodes</h2>\n"
        f"{_table(('node', 'zone', 'installed', 'operates at', 'state'), rows)}",
        "../guide/",
    )


def _table(heads: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    lines = [f"<tr>{''.join(f'<th>{escape(head)}</th>' for head in heads)}</tr>"]
    lines += [f"<tr>{''.join(f'<td>{escape(cell)}</td>' for cell in row)}</tr>" for row in rows]
    return f"<table>{''.join(lines)}</table>"
