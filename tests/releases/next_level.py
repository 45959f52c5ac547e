"""Makes a release of peerupgrade that speaks one protocol level more, as a later one will.

At the new level it uses a new field of members, a changed script and a new kind of packet.
"""

import shutil
from pathlib import Path

import peerupgrade
from peerupgrade.core.model.levels import HIGHEST_LEVEL

_NEXT = HIGHEST_LEVEL + 1
_COUNT_REPORTS = f"""
if tonumber(record.level) >= {_NEXT} then
  known.reports = text(tonumber(known.reports or '0') + 1)
end
"""
# File -> text -> its replacement.
_CHANGES = {
    "__init__.py": {f'__version__ = "{peerupgrade.__version__}"': '__version__ = "9.0.0"'},
    "core/model/levels.py": {f"HIGHEST_LEVEL = {HIGHEST_LEVEL}": f"HIGHEST_LEVEL = {_NEXT}"},
    "core/model/member.py": {
        "    health_since_ms: int = 0": "    reports: int = 0\n    health_since_ms: int = 0"
    },
    "adapters/redis/lua/report.lua": {
        "known.number = request.number\n": f"known.number = request.number{_COUNT_REPORTS}"
    },
    "core/messages/packets.py": {
        "\n\n\nclass Update(": "\n    is_short: bool = False\n\n\nclass Update("
    },
    "core/gossip/machine.py": {
        "ping.sequence, self._id, self._piggybacked_news())": (
            "ping.sequence, self._id, self._piggybacked_news(),"
            f" self.record is not None and self.record.level >= {_NEXT})"
        )
    },
    "adapters/wire/packets.py": {
        "layout.kind + ": '(bytes([6]) if getattr(packet, "is_short", 0) else layout.kind) + ',
        "_BY_TYPE = ": "_BY_KIND[6] = _BY_KIND[3]\n_BY_TYPE = ",
    },
}


def make_next_level(directory):
    """Copy this release into a directory, and change it."""
    package = directory / "peerupgrade"
    shutil.copytree(Path(peerupgrade.__file__).parent, package)
    for name, changes in _CHANGES.items():
        path = package / name
        text = path.read_text()
        for old, new in changes.items():
            assert text.count(old) == 1, f"{name} has this {text.count(old)} times: {old}"
            text = text.replace(old, new)
        path.write_text(text)
    return directory
