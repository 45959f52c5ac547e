"""The status of a cluster as a page without scripts."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from html import escape

from peerupgrade.api.structs.members import Members
from peerupgrade.api.structs.status import Cluster
from peerupgrade.core.assessment.member_states import shown_state
from peerupgrade.core.assessment.values import Assessment
from peerupgrade.guide.html import make_document

# A cell is at least as wide as its longest word, whatever the style sheet says.
_LONG_WORD = re.compile(r"(?<=\S{20})(\S{1,20})")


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
        f"<h1>Status</h1>\n<p><strong>{escape(assessment.verdict.text)}</strong></p>\n"
        f"{paragraphs}{_table(('', ''), facts)}\n<h2>What it waits for</h2>\n"
        f"{_table(('about', 'what is the case', 'what to do'), waits)}\n<h2>Nodes</h2>\n"
        f"{_table(('node', 'zone', 'installed', 'operates at', 'state'), rows)}",
        "../guide/",
    )


def _cell(text: str) -> str:
    """Escape a text, and let its long words break, so that they do not widen the page."""
    return "<wbr>".join(map(escape, filter(None, _LONG_WORD.split(text))))


def _table(heads: Sequence[str], rows: Iterable[Iterable[str]]) -> str:
    """Render a table. On a narrow screen, the style sheet moves each heading into its cells."""
    starts = [f'<td data-head="{head}">' if head else "<td>" for head in heads]
    lines = (
        "".join(f"{start}{_cell(cell)}</td>" for start, cell in zip(starts, row, strict=True))
        for row in rows
    )
    top = "".join(f"<th>{head}</th>" for head in heads)
    body = "".join(f"<tr>{line}</tr>" for line in lines)
    return f"<table><thead><tr>{top}</tr></thead>{body}</table>"
