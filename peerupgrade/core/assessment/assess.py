"""Judges a cluster once, from one snapshot, for every screen, wait, notification and alert.

Theory of operation: if each of those drew its own conclusions from its own part of the facts, one
would say "ok" beside what another knows to be broken. So the node that answers makes one
assessment, and puts it into its responses. The commands only choose the layout. It has four parts:

    verdict     Is an operator needed? (`verdict.py`)
    blockers    What does the upgrade wait for? (`concerns.py`)
    warnings    What else is wrong, or in doubt? (`troubles.py`)
    unchecked   What would the verdict not notice, because nothing looks at it? (`unchecked.py`)
"""

from __future__ import annotations

from collections.abc import Sequence

from peerupgrade.core.assessment.concerns import find_concerns
from peerupgrade.core.assessment.facts import Facts, facts_of
from peerupgrade.core.assessment.programs import program_notes
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.assessment.troubles import troubles_of
from peerupgrade.core.assessment.unchecked import unchecked_of
from peerupgrade.core.assessment.values import Assessment, Note
from peerupgrade.core.assessment.verdict import verdict_of
from peerupgrade.core.gossip.view import GossipView


def assess(
    report: ClusterReport, gossip: GossipView | None = None, findings: Sequence[Note] = ()
) -> Assessment:
    """Return the verdict on a cluster, its blockers and warnings, and what nothing has checked.

    `findings` are further warnings of the node. The state of the verdict does not depend on them.
    """
    return assess_facts(facts_of(report, gossip), findings)


def assess_facts(facts: Facts, findings: Sequence[Note] = ()) -> Assessment:
    """Like `assess`, for a caller that has the facts of the report already."""
    blockers, members = find_concerns(facts.blockers), facts.current_members
    warnings, unchecked = troubles_of(facts, blockers, findings), unchecked_of(members)
    verdict = verdict_of(facts, blockers, warnings, has_unchecked=bool(unchecked))
    programs = program_notes((one.member for one in members), blockers, warnings)
    return Assessment(verdict, blockers, warnings, unchecked, programs)
