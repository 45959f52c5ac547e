"""The variables and placeholders of a test's commands.

Every Redis URL in the caller's variables is replaced by that of the test's store.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

_REDIS = re.compile(r"\W*((redis|valkey)s?(\+\w+)?|sentinel)://", re.IGNORECASE)
_BINARIES = (".venv/bin", "venv/bin", "node_modules/.bin")
# These reach a node that reads `Settings.from_env`. Others only take a little longer.
_OF_NODES = {
    "PEERUPGRADE_STANDALONE": "false",
    "PEERUPGRADE_QUARANTINE_S": "0",
    "PEERUPGRADE_BOOTSTRAP_EXPECT": "1",
    "PEERUPGRADE_BAKE_S": "3600",  # nothing may happen before the test has held the version
}


def filled(text: str, values: Mapping[str, str], quote: Callable[[str], str] = shlex.quote) -> str:
    """Replace the placeholders that `values` has. Other braces belong to the command itself."""
    return re.sub(
        r"(?<!\$)\{(\w+)}",
        lambda found: quote(values[found[1]]) if found[1] in values else found[0],
        text,
    )


def inherited(store: str) -> dict[str, str]:
    """Return the caller's variables, with `store` in the place of every URL of a Redis."""
    variables = {
        name: _redirected(value, store) if _REDIS.match(value) else value
        for name, value in os.environ.items()
        if not name.startswith("PEERUPGRADE_") or name == "PEERUPGRADE_CLUSTER"
        if not re.fullmatch(r"REDIS_(HOST|PORT|PASSWORD)|GIT_(DIR|INDEX_FILE|WORK_TREE)", name)
        if name != "UV_PROJECT_ENVIRONMENT"
    }
    address = re.fullmatch(r"redis://\w*:(?P<PASSWORD>.*)@(?P<HOST>.*):(?P<PORT>\d+)/0", store)
    assert address is not None
    return {
        **variables,
        **_OF_NODES,
        **{f"REDIS_{name}": value for name, value in address.groupdict().items()},
        "REDIS_URL": store,
        "PEERUPGRADE_STORE": store,
        "PYTHONUNBUFFERED": "1",
        "no_proxy": joined(
            ",", os.environ.get("no_proxy") or os.environ.get("NO_PROXY"), "127.0.0.1"
        ),
        "PATH": joined(os.pathsep, os.environ.get("PATH"), Path(sys.executable).parent),
    }


def _redirected(url: str, store: str) -> str:
    database = re.search(r"/(\d+)\W*(\?|$)", url)
    return store.removesuffix("0") + (database[1] if database else "0")


def binaries(directory: Path) -> str:
    """Return the part of a PATH that has the programs installed in a release."""
    return joined(os.pathsep, *(directory / name for name in _BINARIES))


def with_own_venv(install: str) -> str:
    """Keep pip from installing both releases into the caller's environment."""
    if re.search(r"\b(pip3?|poetry)\b", install) and not re.search(
        r"venv|virtualenv|--target", install
    ):
        return f"{shlex.quote(sys.executable)} -m venv .venv && {install}"
    return install


def joined(separator: str, *parts: object) -> str:
    """Join the parts that are not empty."""
    return separator.join(str(part) for part in parts if part)
