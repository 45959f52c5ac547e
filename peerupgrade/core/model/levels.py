"""Levels of the protocol that the nodes of a cluster speak to each other and to the store.

Theory of operation: different releases of peerupgrade can run in one cluster, for example while the
agents are upgraded. Each release speaks the levels from `LOWEST_LEVEL` to `HIGHEST_LEVEL`, and the
cluster uses one of them, which is in its record. It rises by itself once every member speaks the
next one, like the acting version, and never falls.

To add something that older releases cannot read (a field that they must respect, a packet, an
argument of a script), give it a level that no release speaks yet, and use it only where the level
of the record is high enough. Increase `HIGHEST_LEVEL` for that if a release speaks it already.
`LOWEST_LEVEL` never rises: what any release has stored must open in all later ones.

Whatever some kept release does not know declares its level where it is defined:

    task: Annotated[str, levels.TASKS] = ""                      a stored field
    stages: Annotated[str, about(..., level=levels.SCHEDULES)]   an option or a setting

`levels.ANY` declares that older releases do no harm by ignoring it. Without a declaration, every
release must know it. `tests/releases/test_levels.py` compares all this with the kept releases. An
option of a rollout is refused below its level; the rule that writes any other field must ask first.

    1  release 0.1
    2  masters respect freezes, and rollouts with stages, a start time, an order or a probation;
       shared data can have partitions; members acknowledge a floor directly to the master
    3  values of shared data keep their type; rollouts can run tasks or install an older version;
       commits broadcast only what they have changed
    4  a downgrade lowers the acting version only after every member has prepared the older release,
       and is undone if a program refuses to switch;
       masters respect the bake time that members ask for
"""

LOWEST_LEVEL = 1
HIGHEST_LEVEL = 4


class Level(int):
    """The protocol level from which all nodes respect a feature of peerupgrade."""


ANY = Level(0)
SCHEDULES = Level(2)  # freezes, stages, start times, orders, probations and prepare-only rollouts
PARTITIONS = Level(2)
TASKS = Level(3)
DOWNGRADE_ROLLOUTS = Level(3)
PREPARED_DOWNGRADES = Level(4)
BAKE_TIME = Level(4)


def level_with(partitions: int) -> int:
    """Return the protocol level that nodes need to split shared data into `partitions` parts."""
    return int(PARTITIONS) if partitions > 1 else LOWEST_LEVEL
