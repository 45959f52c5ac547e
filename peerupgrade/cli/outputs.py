"""JSON that the commands `sim`, `explore`, `gates` and `keyring` print."""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct


class Simulation(Struct, frozen=True):
    """The JSON output of `peerupgrade sim`, which simulates upgrades under random faults.

    Attributes:
        seeds: The number of simulations, each with its own random seed.
        simulated_s, took_s: Their total simulated time, and the real time that they took.
        events, raises: The total numbers of events, and of rises of the acting version.
        fired: How often each fault happened.
        crash_points: How often a node was made to fail just before or after each kind of action.
        exercised: How often each invariant was put to the test by a situation that could break it.
        failed: The seeds that broke an invariant.
        never_tried: The faults that never happened and the invariants that were never at risk,
            although there were enough seeds.
    """

    seeds: int
    simulated_s: float
    took_s: float
    events: int
    raises: int
    fired: dict[str, int]
    crash_points: dict[str, int]
    exercised: dict[str, int]
    failed: list[FailedSeed]
    never_tried: list[str]


class FailedSeed(Struct, frozen=True):
    """The random seed of a simulation that broke an invariant, and the violation."""

    seed: int
    problem: str


class Exploration(Struct, frozen=True):
    """The JSON output of `peerupgrade explore` for one small cluster.

    The command tries every order of events. In a sample of the states that it reaches, it also
    stops all faults, and checks whether the upgrade completes.

    Attributes:
        states, transitions, depth: The numbers of distinct cluster states and of events tried, and
            how many events deep the search went.
        seconds: The duration of the search.
        reached: How often each kind of fault, and of decision by the master, happened.
        never_reached: The kinds that the search should have met, but did not.
        recovered: The number of sampled states from which the upgrade completed.
        operator_needed: The number of sampled states that need an operator instead, by reason.
        problem: The invariant that was broken, or "" if none was.
    """

    states: int
    transitions: int
    depth: int
    seconds: float
    reached: dict[str, int]
    never_reached: list[str]
    recovered: int
    operator_needed: dict[str, int]
    problem: str


class Gates(Struct, frozen=True):
    """The JSON output of `peerupgrade gates`: the places that depend on the acting version."""

    gates: list[FoundGate]


class FoundGate(Struct, frozen=True):
    """A call in a program that depends on the acting version; `problem` is null if it is fine."""

    path: str
    line: int
    call: str
    version: str
    problem: str | None


class KeyList(Struct, frozen=True):
    """The JSON output of `peerupgrade keyring list`."""

    keys: list[KnownKey]


class ChangedKeys(KeyList, frozen=True):
    """The JSON output of `keyring add`, `use` and `remove`; `key` is the affected key's id."""

    key: str = ""


class KnownKey(Struct, frozen=True):
    """A key that encrypts the packets between nodes.

    `key` is its id, and `seals` says whether outgoing packets are encrypted with this key.
    """

    key: str
    seals: bool


Explorations: TypeAlias = dict[str, Exploration]  # by the name of the small cluster
