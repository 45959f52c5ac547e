"""Levels of the protocol that the nodes of a cluster speak to each other and to the store.

Theory of operation: different releases of peerupgrade can run in one cluster, for example while the
agents are upgraded. Each release speaks the levels from `LOWEST_LEVEL` to `HIGHEST_LEVEL`, and the
cluster uses one of them, which is in its record. It rises by itself once every member speaks the
next one, like the acting version, and never falls.

To add something that older releases cannot read (a field that they must respect, a packet, an
argument of a script), increase `HIGHEST_LEVEL`, and use it only where the level of the record is
high enough. `LOWEST_LEVEL` never rises: what any release has stored must open in all later ones.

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


def level_with(partitions: int) -> int:
    """Return the lowest level of a cluster whose shared data has so many partitions."""
    return 2 if partitions > 1 else LOWEST_LEVEL
