"""The live page of a cluster, which every node serves at `/ui`.

It is one script and one style sheet without a build step. It loads nothing from other hosts. The
script has a file for each job, and is sent in one piece, so that a load balancer cannot mix the
files of two releases.
"""

from __future__ import annotations

from importlib import resources

import msgspec

from peerupgrade.api.declare import KEEP_ALIVE_S
from peerupgrade.api.endpoints import ENDPOINTS
from peerupgrade.api.screen_words import vocabulary
from peerupgrade.api.structs.strategy import options_of
from peerupgrade.api.tokens import Scope
from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY

_SCRIPTS = ("elements.js", "connection.js", "actions.js", "views.js", "app.js")

# Scripts and styles only from this node, requests only to it, no frames and no forms.
CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:;"
    " base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)


def asset(name: str) -> str:
    """Return the text of one of the live page's files, such as `app.js`."""
    return (resources.files(__name__) / name).read_text("utf-8")


def script() -> str:
    """Return the script of the live page, after the constants that it shares with the node."""
    constants = {
        "STRATEGY": options_of(DEFAULT_STRATEGY),
        "WORDS": vocabulary(),
        "KEEP_ALIVE_MS": KEEP_ALIVE_S * 1000,
        "ALLOWED": {scope.name.lower(): _commands_within(scope) for scope in Scope},
    }
    lines = (f"const {name} = {_json(value)};" for name, value in constants.items())
    return "\n".join((*lines, *map(asset, _SCRIPTS)))


def _commands_within(scope: Scope) -> list[str]:
    """Return the relative paths of the commands that a token with this scope may send."""
    return [one.path[1:] for one in ENDPOINTS if one.method == "POST" and scope.includes(one.scope)]


def _json(value: object) -> str:
    return msgspec.json.encode(value).decode()
