"""Compares a version from the command line with one that a node reports.

Only the nodes know the cluster's version scheme, by which 1.0 and 1.0.0 may be the same. Nodes of
every release refuse a lowest supported version above the installed one, so that is how they are
asked for the order. A version that the scheme cannot read is neither newer nor the same.
"""

from __future__ import annotations

from peerupgrade.api.client import Client
from peerupgrade.core.model.versions import build_of
from peerupgrade.errors import ConfigError


async def is_same_version(client: Client, one: str, other: str) -> bool:
    """True if both are spellings or builds of one version."""
    return one == other or (
        await is_at_least(client, one, other) and await is_at_least(client, other, one)
    )


async def is_same_build(client: Client, one: str, other: str) -> bool:
    """True if both are spellings of one version, and name the same build or none."""
    return build_of(one) == build_of(other) and await is_same_version(client, one, other)


async def is_newer(client: Client, one: str, other: str) -> bool:
    """True if `one` is newer than `other`."""
    return await is_at_least(client, one, other) and not await is_at_least(client, other, one)


async def is_at_least(client: Client, one: str, other: str) -> bool:
    """True if `one` is the same version as `other`, or a newer one."""
    received = client.received  # --json prints the latest response, which must not be this one
    try:
        await client.can_deploy(version=one, lowest_supported=other)
    except ConfigError:
        return False
    finally:
        client.received = received
    return True
