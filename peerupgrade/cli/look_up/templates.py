"""Commands that print template files: `settings`, `template`."""

from __future__ import annotations

import gzip
import io
import json
import sys
import tarfile
from importlib.resources import as_file, files
from itertools import groupby
from textwrap import fill
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.agent.config.configuration import DECLARED
from peerupgrade.base.reading.declarations import expected
from peerupgrade.cli.declare import command
from peerupgrade.errors import ConfigError, NotFoundError

_COLUMNS = 80
_CHART = "chart.tgz"


@command("settings")
def settings() -> None:
    """Print every setting of a node as a TOML file to start from.

    Each setting has its description, bounds and default.

    Examples:
        peerupgrade settings > peerupgrade.toml
    """
    print("# Settings of `peerupgrade node`. Remove the # before a setting to change it.")
    for group, of_group in groupby(DECLARED.values(), lambda declared: declared.group):
        print(f"\n\n## {group}")
        for declared in of_group:
            values = expected(declared.kind)
            words = declared.description
            if values != "text":
                words += f" Value: {values}."
            if declared.default in ("", None) and declared.default_text:
                words += f" Default: {declared.default_text}."
            comment = fill(words, _COLUMNS, initial_indent="# ", subsequent_indent="# ")
            default = "" if declared.default is None else declared.default
            print(f"\n{comment}\n#{declared.name} = {json.dumps(default)}")


@command("template")
def template(
    name: Annotated[str, Parameter(help="File to print.", show_default="their names")] = "", /
) -> None:
    """Print a file to start from: for systemd, SSH, Docker, Kubernetes, Helm or Celery.

    Examples:
        peerupgrade template
        peerupgrade template kubernetes.yaml > myapp.yaml
        peerupgrade template chart.tgz > chart.tgz
    """
    templates = {
        file.name: file
        for file in (files("peerupgrade") / "guide" / "templates").iterdir()
        if file.is_file()
    }
    names = sorted({*templates, _CHART})
    if not name:
        print("\n".join(names))
    elif name == _CHART:
        if sys.stdout.isatty():
            raise ConfigError(
                f"{_CHART} is no text",
                hint=f"write it to a file: peerupgrade template {name} > {name}",
            )
        sys.stdout.buffer.write(_pack_chart())
    elif name in templates:
        print(templates[name].read_text("utf-8"), end="")
    else:
        raise NotFoundError(f"there is no template {name!r}", hint=f"available: {', '.join(names)}")


def _pack_chart() -> bytes:
    """Pack the Helm chart as a reproducible .tgz: the same chart gives the same bytes."""
    packed = io.BytesIO()
    with (
        as_file(files("peerupgrade") / "guide" / "templates" / "chart") as chart,
        gzip.GzipFile(fileobj=packed, mode="wb", mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for path in sorted(chart.rglob("*")):
            if path.is_file():
                entry = tarfile.TarInfo(f"peerupgrade/{path.relative_to(chart).as_posix()}")
                entry.size = path.stat().st_size
                with path.open("rb") as content:
                    archive.addfile(entry, content)
    return packed.getvalue()
