"""The application's databases, which know better than the store what their schemas still need."""

from __future__ import annotations

from typing import Protocol

from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.contractions import ContractionLimits, Wait


class Database(Protocol):
    """What an integration gives a node for one database."""

    @property
    def name(self) -> str:
        """A word that is the same for this database on all members."""

    @property
    def fingerprint(self) -> str:
        """A short word that differs between releases whose contractions differ."""

    async def prepare(self, acting: Version | None) -> None:
        """Do what must be done before this process serves. An error makes the start fail.

        `acting` is None if the node serves without knowing the acting version.
        """

    async def catch_up(self, limits: ContractionLimits) -> Wait | None:
        """Run the due contractions that are allowed. Several members may do so at the same time.

        Returns:
            A wait whose reason names the contraction; or None if there is nothing to do until the
            data version changes.
        """
