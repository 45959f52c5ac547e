"""Programs of the guide that tests import as modules."""

import sys
from types import ModuleType

from tests.guide.blocks import blocks

_PAGES = (
    "containers",
    "django",
    "embedding",
    "frameworks",
    "job-queues",
    "peers",
    "shared-data",
    "sql",
    "testing",
)  # those of other pages are run as their readers do


def programs():
    """Return the text of each program, by the name of its module."""
    return {
        block.file.removesuffix(".py"): block.text
        for page in _PAGES
        for block in blocks(page)
        if block.file
    }


def load(name):
    """Import a program of the guide."""
    module = ModuleType(name)
    sys.modules[name] = module
    exec(compile(programs()[name], f"{name}.py", "exec"), module.__dict__)
    return module
