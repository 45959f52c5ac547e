"""The ASGI application, after an imported module has started its node in a thread."""

from asgi_site import app
from upgrades import node

__all__ = ["app"]

node.start_in_thread()
