"""Compares a load test with an earlier one, and tells a difference from noise.

The nodes of one raise are all early or all late together, so their times are not independent
samples. Each raise therefore counts once, with its slowest node. A rank test compares the raises of
the two runs. That test would also be significant if the machine were merely a little busier during
one run, so a difference must be large as well.

With only five raises, a single slow outlier keeps the rank test from being significant. Outliers
only add time, so they change neither a run's median nor its fastest raise. A large difference in
both of those therefore counts even without the rank test. The times of gossip are excepted,
because its random rounds can double them by chance.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import replace
from math import erfc, sqrt
from pathlib import Path

import msgspec

from peerupgrade.base.reading.bounded import MIB, file_bytes
from peerupgrade.base.reading.texts import decode
from peerupgrade.errors import ConfigError
from peerupgrade.loadtest.results import MOMENTS, Difference, ScenarioResults

RAISES_MIN = 5  # with fewer raises in each run, the rank test can never be significant
_CHANCE, _FACTOR, _LEAST_MS = 0.01, 1.25, 5.0
_MEDIAN_FACTOR = 1.5
_HINT = "make one with `peerupgrade load-test --scenario all -o json > baseline.json`"


def read_baseline(path: Path) -> ScenarioResults:
    """Read the JSON of an earlier run, or raise `ConfigError`."""
    try:
        text = decode(file_bytes(path, 256 * MIB), f"the baseline {path}")
        return msgspec.json.decode(text, type=ScenarioResults)
    except OSError as error:
        raise ConfigError(
            f"cannot read the baseline {path}: {error.strerror}", hint=_HINT
        ) from None
    except (msgspec.DecodeError, RecursionError) as error:
        raise ConfigError(
            f"the baseline {path} is not the JSON of a run with scenarios ({error})", hint=_HINT
        ) from None


def check_comparable(baseline: ScenarioResults, names: Sequence[str], versions: int) -> None:
    """Raise `ConfigError` if a scenario has too few raises for a slowdown to be detected."""
    known = {one.name for one in baseline.scenarios if len(one.raises) >= RAISES_MIN}
    if versions < RAISES_MIN:
        raise ConfigError(
            f"with --versions {versions}, no difference can be told from noise",
            hint=f"give at least {RAISES_MIN}",
        )
    if missing := [name for name in names if name not in known]:
        raise ConfigError(
            f"the baseline does not have {RAISES_MIN} raises of {', '.join(missing)}", hint=_HINT
        )


def compare(baseline: ScenarioResults, results: ScenarioResults) -> None:
    """Fill in the `differences` of each scenario that both runs have."""
    earlier = {scenario.name: scenario for scenario in baseline.scenarios}
    for scenario in results.scenarios:
        for moment in MOMENTS if scenario.name in earlier else ():
            before, now = earlier[scenario.name].slowest_ms(moment), scenario.slowest_ms(moment)
            if before and now:
                scenario.differences.append(_difference(moment, before, now))
        # Nodes hold back their gossip during a raise. If the raise begins sooner, more of them hear
        # of the last upgrade only afterwards, which is not a regression.
        if any(one.moment != "heard" and one.verdict == "faster" for one in scenario.differences):
            scenario.differences = [
                replace(one, verdict="noise") if one.moment == "heard" else one
                for one in scenario.differences
            ]


def _difference(moment: str, before: Sequence[float], now: Sequence[float]) -> Difference:
    old_ms, new_ms = statistics.median(before), statistics.median(now)
    if min(len(before), len(now)) < RAISES_MIN:
        return Difference(moment, old_ms, new_ms, "too few raises")
    low_ms, high_ms = sorted((old_ms, new_ms))
    low, high = (before, now) if old_ms < new_ms else (now, before)
    is_plain = high_ms >= low_ms * _MEDIAN_FACTOR and min(high) >= min(low) * _FACTOR
    is_real = (is_plain and moment != "heard") or chance(before, now) < _CHANCE
    if high_ms < max(low_ms * _FACTOR, low_ms + _LEAST_MS) or not is_real:
        return Difference(moment, old_ms, new_ms, "noise")
    return Difference(moment, old_ms, new_ms, "slower" if new_ms > old_ms else "faster")


def chance(one: Sequence[float], other: Sequence[float]) -> float:
    """Return the p-value of a Mann-Whitney test, by normal approximation."""
    wins = sum((a > b) + 0.5 * (a == b) for a in one for b in other)
    pairs = len(one) * len(other)
    spread = sqrt(pairs * (len(one) + len(other) + 1) / 12)
    return erfc(abs(wins - pairs / 2) / spread / sqrt(2))
