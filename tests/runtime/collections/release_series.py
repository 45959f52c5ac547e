"""Draws a series of releases of a shop, whose authors and operators have real people's habits."""

from copy import deepcopy
from dataclasses import dataclass
from enum import StrEnum
from functools import partial


class Habit(StrEnum):
    CHANGES_ARGUMENT = "changes_argument"  # a conversion changes its argument, and returns it
    DELETES_FORMATS = "deletes_formats"  # a release keeps only what its predecessor has written
    SKIPS_RELEASES = "skips_releases"
    GOES_BACK = "goes_back"
    QUEUES_JOBS = "queues_jobs"
    RESTORES_BACKUPS = "restores_backups"
    STOPS_A_PROGRAM = "stops_a_program"  # the only program with migrations misses the raise


def price_in(format_, amount):
    """Each format has its own field and unit, so a missed or repeated conversion shows."""
    return {"price": {f"amount_{format_}": amount * 10**format_}}


def _convert(source, target, in_place, value):
    value = value if in_place else deepcopy(value)
    amount = value["price"].pop(f"amount_{source}") // 10**source
    value["price"].update(price_in(target, amount)["price"])
    return value


@dataclass(frozen=True)
class Release:
    """A release. Formats and migrations have the number of the release that introduced them."""

    number: int
    formats: tuple[int, ...]
    migrations: tuple[int, ...] = ()
    converts_in_place: bool = False

    @property
    def version(self):
        return f"{self.number}.0"

    def price(self, amount):
        return price_in(self.formats[-1], amount)

    def declare_formats(self, node):
        prices = node.collection("prices")
        prices.format(f"{self.formats[0]}.0")
        for older, newer in zip(self.formats, self.formats[1:], strict=False):
            prices.format(
                f"{newer}.0",
                upgrade=partial(_convert, older, newer, self.converts_in_place),
                downgrade=partial(_convert, newer, older, self.converts_in_place),
            )

    def declare_migrations(self, node, effects):
        """`effects` counts the runs by version. It stands for a database outside of the store."""
        for number in self.migrations:

            async def migrate(_context, version=f"{number}.0"):
                effects[version] += 1

            node.migration(f"{number}.0", name=f"migration_{number}")(migrate)


def draw_releases(rng, habits, count):
    """Return releases that are all correct for an installation which skips none of them."""
    releases = [Release(1, (1,))]
    for number in range(2, count + 1):
        formats, migrations = releases[-1].formats, releases[-1].migrations
        if rng.random() < 0.5 and Habit.DELETES_FORMATS in habits:
            formats = formats[-1:]
        if rng.random() < 0.7:
            formats += (number,)
        if rng.random() < 0.4:
            migrations += (number,)
        in_place = rng.random() < 0.7 and Habit.CHANGES_ARGUMENT in habits
        releases.append(Release(number, formats, migrations, in_place))
    return releases
