"""Changes what the scripts of this process see of their server, as hosted servers do."""

import copy
import functools
import hashlib
import os

import pytest

from peerupgrade.adapters.redis.connection import Commands

# With this variable, the contract tests run on servers that refuse INFO in scripts.
IS_ANONYMOUS = bool(os.environ.get("TESTS_ANONYMOUS_STORE"))
needs_identity = pytest.mark.skipif(IS_ANONYMOUS, reason="it tests what INFO tells a script")


def refusing(command):
    """Return a shim that answers a command with the server's own refusal."""
    return f"if command == '{command}' then return call('CLIENT', 'LIST') end"


def shim_scripts(monkeypatch, lua):
    """Run `lua` before each `command` of a script. It may return in place of `call`."""
    # One line, so that errors still name the right lines of the script.
    shim = " ".join(f"""
    local function via(call) return function(command, ...) {lua} return call(command, ...) end end
    local redis = setmetatable(
      {{call = via(redis.call), pcall = via(redis.pcall)}}, {{__index = redis}})
    """.split())  # fmt: skip
    run = Commands.run

    @functools.cache
    def shimmed(script):
        script = copy.copy(script)
        script.source = f"{shim} {script.source}"
        script.sha = hashlib.sha1(script.source.encode()).hexdigest()
        return script

    monkeypatch.setattr(
        Commands, "run", lambda line, script, *rest: run(line, shimmed(script), *rest)
    )
