"""Loads the Lua scripts that enforce the store's rules inside Redis."""

from __future__ import annotations

import hashlib
import re
from importlib import resources


class Script:
    """A Lua script that is joined from files in `lua/`, and sent to each server only once."""

    def __init__(self, *files: str) -> None:
        folder = resources.files("peerupgrade.adapters.redis") / "lua"
        self.source = "".join((folder / f"{name}.lua").read_text("utf-8") for name in files)
        self.sha = hashlib.sha1(self.source.encode(), usedforsecurity=False).hexdigest()

    def unknown_command(self, error: str) -> str:
        """If the script failed because the server lacks a command, return its name, or else ""."""
        line = re.search(r"user_script: ?(\d+)", error)
        if line is None or not re.search(r"unknown (\w+ )?command called", error, re.IGNORECASE):
            return ""
        called = re.search(r"redis\.call\('(\w+)'", self.source.splitlines()[int(line[1]) - 1])
        return called[1] if called else ""
