"""Decides whether the settings of a new host turn on gossip between machines.

`init` imports this module. `install-on-hosts` runs it with the paths of the new settings and of the
installed ones, and adds what it prints to the new settings.
"""

from __future__ import annotations

import sys
from pathlib import Path

from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.agent.config.configuration import DECLARED, read_configuration
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError
from peerupgrade.settings import GOSSIP, GOSSIP_PORT

PORTS_TO_OPEN = (
    "gossip_between_machines is on, with a key from the store: open port"
    f" {GOSSIP_PORT} between the nodes for UDP and TCP, and the port of the store for TCP"
)
_LINE = "gossip_between_machines = true # added by install-on-hosts"


def is_remote(store: str) -> bool:
    """True if the URL of a store names another machine; False if it is empty or invalid."""
    try:
        return parse_store_url(store).is_remote
    except ConfigError:  # the agent says what is wrong with it
        return False


def _adds_gossip(new: str, installed: Path) -> bool:
    if installed.exists() and _LINE.encode() not in bounded.file_bytes(installed):
        return False  # an update opens no new port
    try:
        given = read_configuration({}, new).node
    except ConfigError:  # the agent says what is wrong with them
        return False
    has_chosen = any(DECLARED[name].group == GOSSIP for name in given)
    return not has_chosen and is_remote(given.get("store", ""))


if __name__ == "__main__" and _adds_gossip(sys.argv[1], Path(sys.argv[2])):
    sys.stdout.write(f"{_LINE}\n")
    sys.stderr.write(f"{PORTS_TO_OPEN}\n")
