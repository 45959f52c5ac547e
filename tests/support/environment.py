"""The environment of tests, which is the same in every contributor's shell."""

import os
import re
import tempfile
import time
from pathlib import Path

_APPEARANCE = ("CLICOLOR_FORCE", "COLUMNS", "FORCE_COLOR", "LINES", "NO_COLOR", "TTY_COMPATIBLE")
_CHOSEN_SERVER = "PEERUPGRADE_REDIS_SERVER"  # names the program, not a running server
# Loading the system's authorities takes about 25 ms per TLS context, also on importing aiohttp.
_OFFLINE = {"SSL_CERT_FILE": str(Path(__file__).with_name("authority.pem"))}
_NETWORK = {
    name: value
    for name, value in os.environ.items()
    if name.lower().endswith("_proxy") or name in _OFFLINE
}


def isolate():
    """Remove the contributor's settings of peerupgrade, the terminal, the clock and the network."""
    for name in list(os.environ):
        if name in _APPEARANCE or (name.startswith("PEERUPGRADE_") and name != _CHOSEN_SERVER):
            del os.environ[name]
    os.environ["TZ"] = "UTC0"
    time.tzset()
    # Paths of sockets have about 100 bytes at most, and temporary files appear in command lines.
    if not re.fullmatch(r"[\w/.-]{1,20}", tempfile.gettempdir(), re.ASCII):
        os.environ["TMPDIR"] = tempfile.tempdir = "/tmp"
    allow_downloads(allowed=False)


def allow_downloads(*, allowed):
    """Restore or remove the contributor's proxies and authorities; loopback never has a proxy."""
    for name in (*_NETWORK, *_OFFLINE, "no_proxy"):
        os.environ.pop(name, None)
    os.environ.update(_NETWORK if allowed else _OFFLINE)
    if allowed:
        others = _NETWORK.get("no_proxy") or _NETWORK.get("NO_PROXY")
        local = "127.0.0.1,localhost"
        os.environ["no_proxy"] = others if others == "*" else f"{local},{others or ''}".rstrip(",")


def for_downloads():
    """Return the environment for one command that downloads, whatever the test may do."""
    return {name: value for name, value in os.environ.items() if name not in _OFFLINE} | _NETWORK
