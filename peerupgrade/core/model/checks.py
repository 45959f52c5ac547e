"""Checks: numbers that must stay within bounds after the upgrade of a node."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from peerupgrade.core.model.member import HealthState
from peerupgrade.core.model.notes import samples_note


class Check(Struct, frozen=True, kw_only=True):
    """A number, such as an error rate, that must stay within bounds after a node's upgrade.

    The node measures it during a rollout. A value out of bounds makes the program unhealthy.

    Attributes:
        name: The name that operators see.
        at_least, at_most: Fixed bounds; None means no bound.
        at_most_times: A bound relative to the nodes without the new version. For example, 1.5
            allows one and a half times their value.
        samples: How many measurements are needed before their mean is compared with the bounds.
            Later, the mean covers up to twice as many of the latest ones.
        interval_s: Seconds between measurements. A node uses the shortest interval of its checks.
    """

    name: str
    at_least: float | None = None
    at_most: float | None = None
    at_most_times: float | None = None
    samples: int = 10
    interval_s: float = 5.0


class Sample(Struct, frozen=True):
    """One measurement of a check, such as an error rate, on an upgraded node.

    Attributes:
        value: The value on this node; None if it could not be measured.
        others: The mean of the nodes without the new version; None if there is none to compare
            with.
        error: Why the value could not be measured.
    """

    value: float | None = None
    others: float | None = None
    error: str = ""


def judge(check: Check, samples: Sequence[Sample]) -> tuple[HealthState, str]:
    """Judge a program's health by the mean of a check's latest samples.

    The health is unknown while there are too few. Unless it is healthy, the text explains it.
    """
    values = [sample.value for sample in samples if sample.value is not None]
    # With too few samples, a bad release could pass by chance.
    if len(values) < check.samples:  # mutant: CHECK few
        error = samples[-1].error if samples else ""
        return HealthState.UNKNOWN, samples_note(check.name, len(values), check.samples, error)
    value = sum(values) / len(values)
    if check.at_least is not None and value < check.at_least:
        return HealthState.UNHEALTHY, f"{check.name} is {value:.4g}, less than {check.at_least:g}"
    if check.at_most is not None and value > check.at_most:
        return HealthState.UNHEALTHY, f"{check.name} is {value:.4g}, more than {check.at_most:g}"
    others = [sample.others for sample in samples if sample.others is not None]
    if check.at_most_times is not None and others:
        usual = sum(others) / len(others)
        if value > check.at_most_times * usual:
            return HealthState.UNHEALTHY, (
                f"{check.name} is {value:.4g}, more than {check.at_most_times:g} times the"
                f" {usual:.4g} of other nodes"
            )
    return HealthState.HEALTHY, ""
