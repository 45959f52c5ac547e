"""Which releases of peerupgrade can run in one cluster, and the protocol that they speak.

Theory of operation: different releases of peerupgrade can run in one cluster, for example while the
agents are upgraded. Each release speaks the levels from `LOWEST_LEVEL` to `HIGHEST_LEVEL`, and the
cluster uses one of them, which is in its record. It rises by itself once every member speaks the
next one, like the acting version, and never falls. `LOWEST_LEVEL` never rises, because a stored
cluster may have any level, and must open in all later releases.

Every release from `OLDEST_PEER` on knows all that the levels up to 4 offer, so no rule asks for one
of those. `raising/outdated_peers.py` says what happens beside a member with an earlier release.

To add something that the last release cannot read (a field that it must respect, a packet, an
argument of a script), increase `HIGHEST_LEVEL`, and use the addition only where the level of the
record is high enough. Whatever the last release does not know declares its level:

    task: Annotated[str, levels.Level(5)] = ""                   a stored field
    stages: Annotated[str, about(..., level=levels.Level(5))]    an option or a setting

`levels.ANY` declares that the last release does no harm by ignoring it.
`tests/releases/test_levels.py` compares these declarations with that release. An option of a
rollout is refused below its level. The other declarations enforce nothing: the rule that writes the
field, or accepts the setting, must ask for the level first.
"""

LOWEST_LEVEL = 1
HIGHEST_LEVEL = 4
OLDEST_PEER = "0.6.0"  # the oldest release of peerupgrade that may run beside this one


class Level(int):
    """The protocol level from which all nodes respect a feature of peerupgrade."""


ANY = Level(0)
