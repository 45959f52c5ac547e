"""The type for the reasons why a cluster cannot return to an older version."""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.model import advised
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Way, Ways, in_words, install


class Obstacle(Struct, frozen=True):
    """One reason why the cluster cannot return to an older version, with its remedies."""

    rule: Rule
    evidence: str
    ways: Ways

    @property
    def remedy(self) -> str:
        """The remedies, in words."""
        return in_words(self.ways)


def fix_instead(version: Version) -> Way:
    """Return the advice to leave a bad release behind by going forward."""
    return install(
        advised.A_WORKING_RELEASE, words=f"upgrade to a version that fixes {version} instead"
    )
