"""Checks that a framework still has the undocumented parts that an integration relies on.

Limiting the framework's version in our requirements is not enough. Such parts may change in any
release, and users often install the framework independently of peerupgrade. So each integration
looks for the parts when it is set up, instead of failing in the middle of an upgrade. A newer
release that has them all is accepted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib.metadata import PackageNotFoundError, version
from inspect import signature
from pkgutil import resolve_name

import peerupgrade
from peerupgrade.errors import ConfigError

# The oldest and the newest release of each package that the tests have passed with.
TESTED = {
    "alembic": ("1.13", "1.20"),
    "arq": ("0.25", "0.28"),
    "celery": ("5.4", "5.7"),
    "faststream": ("0.7.0", "0.7.8"),
    "taskiq": ("0.11.7", "0.13"),
    "taskiq-redis": ("1.0", "1.2"),
}


def require(package: str, parts: Mapping[str, Callable[[], object]]) -> None:
    """Raise `ConfigError` unless a package still has the undocumented parts that we rely on.

    `parts` maps the name of each part to a function that returns true if it is as expected.
    """
    changed = [name for name, is_there in parts.items() if not _holds(is_there)]
    if not changed:
        return
    try:
        installed = f"{package} {version(package)}"
    except PackageNotFoundError:
        installed = f"this {package}"
    oldest, newest = TESTED[package]
    raise ConfigError(
        f"{installed} lacks or has changed {', '.join(changed)}, which peerupgrade"
        f" {peerupgrade.__version__} relies on",
        hint=f"install a tested version of {package} ({oldest} to {newest}), or a newer"
        " peerupgrade",
    )


def parameters(name: str) -> list[str]:
    """Return the parameter names of a function or class, given as `module:Class.method`."""
    return list(signature(resolve_name(name)).parameters)


def _holds(is_there: Callable[[], object]) -> bool:
    try:
        return bool(is_there())
    except (AttributeError, ImportError, TypeError):
        return False
