"""The live page of a cluster, which every node serves at `/ui`.

It is one script and one style sheet without a build step. It loads nothing from other hosts.
"""

from __future__ import annotations

from importlib import resources

# Scripts and styles only from this node, requests only to it, no frames and no forms.
CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:;"
    " base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)


def asset(name: str) -> str:
    """Return the text of one of the live page's files, such as `app.js`."""
    return (resources.files(__name__) / name).read_text("utf-8")
