"""Quiet clusters whose releases have chosen formats."""

from random import Random

from peerupgrade.core.explain.why import explain
from tests.sim.checks.coverage import Coverage
from tests.sim.formats.programs import VERSIONS, FormatWorld, Release
from tests.sim.formats.story import FormatStory
from tests.sim.machines.kernel import WorldConfig


def release(notes="", one_way="", **others):
    """Return a release. Formats are given as in "1.0 2.0"."""
    formats = {
        name: tuple(text.split()) for name, text in {"notes": notes, **others}.items() if text
    }
    return Release(formats, frozenset(one_way.split()))


def cluster(*releases, is_filled=True, **config):
    """Return the story of two nodes with the first release, whose programs have stopped writing."""
    config = {"before": (), "migrations": (), "writes": False, "versions": VERSIONS, **config}
    world = FormatWorld(WorldConfig(nodes=2, bootstrap_expect=2, **config), Random(1), releases)
    world.is_writing, world.steps.unknown = is_filled, 0.0
    story = FormatStory(world, Coverage())
    story.form()
    world.is_writing = False
    return story


def why(story):
    snapshot = story.snapshot()
    return explain(snapshot, snapshot.now_ms)
