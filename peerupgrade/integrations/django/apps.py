"""The Django app. It has no models, and only replaces the command `migrate`."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from django.apps import AppConfig, apps
from django.core import checks
from django.core.management import get_commands, load_command_class

APP = "peerupgrade.integrations.django"


class PeerUpgradeConfig(AppConfig):
    """Django finds this class when INSTALLED_APPS names the package."""

    name = APP
    label = "peerupgrade"

    def ready(self) -> None:
        """Register the check of the set-up."""
        checks.register(_check_command)


def is_installed() -> bool:
    """Return whether the project has this app, and not django-syzygy alone."""
    return bool(apps.is_installed(APP))


def _check_command(**_: object) -> list[Any]:
    provider = get_commands()["migrate"]
    ours = import_module(f"{APP}.management.commands.migrate").Command
    if isinstance(load_command_class(provider, "migrate"), ours):
        return []
    message = f"The command `migrate` of {provider!r} hides that of peerupgrade."
    hint = f"Put {APP!r} before {provider!r} in INSTALLED_APPS. Both commands then run."
    return [checks.Error(message, hint=hint, id="peerupgrade.E001")]
