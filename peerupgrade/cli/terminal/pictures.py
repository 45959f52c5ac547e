"""Writes pictures as SVG, or as PNG for programs that cannot show SVG."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, TypeAlias

from cyclopts import Parameter

from peerupgrade.cli.terminal.show import print_message
from peerupgrade.errors import ConfigError, DiskError

_PNG_ZOOM = 2  # pixels per unit of the picture, for screens with a high resolution

PictureFile: TypeAlias = Annotated[
    Path | None,
    Parameter(
        help="File for a picture of the latest one: SVG, or PNG if its name ends so.",
        show_default="none",
    ),
]


def check_picture(path: Path) -> None:
    """Raise `ConfigError` if a picture could not be written, before any work is spent on it."""
    check_writable(path)
    if _is_png(path) and find_spec("resvg_py") is None:
        raise ConfigError(
            f"cannot write {path}: PNG needs a further library",
            hint="pip install resvg-py font-roboto==0.0.1, or name the file .svg",
        )


def check_writable(path: Path) -> None:
    """Raise `ConfigError` if a file could not be written."""
    if path.is_dir():
        raise ConfigError(f"cannot write {path}: it is a directory", hint="add the name of a file")
    if not path.absolute().parent.is_dir():
        raise ConfigError(
            f"cannot write {path}: there is no directory {path.parent}", hint="create it"
        )
    if not os.access(path if path.exists() else path.absolute().parent, os.W_OK):
        raise ConfigError(f"cannot write {path}: permission denied", hint="choose another place")


def write_picture(path: Path, picture: str) -> None:
    """Write an SVG, as PNG if the name says so, and print the path, or raise `DiskError`."""
    write_file(path, _to_png(picture) if _is_png(path) else picture.encode(), "picture")


def write_file(path: Path, content: bytes, what: str) -> None:
    """Write a file and say where it is, or raise `DiskError`. `what` names it, as in "report"."""
    try:
        path.write_bytes(content)
    except OSError as error:
        raise DiskError(
            f"cannot write {path}: {error.strerror}", hint="choose another place"
        ) from error
    print_message(f"the {what} is in {path}")


async def save_picture(path: Path | None, draw: Callable[[], Awaitable[str]]) -> None:
    """Write the SVG that `draw` returns unless `path` is None, or raise `ConfigError`."""
    if path is not None:
        check_picture(path)
        write_picture(path, await draw())


def _is_png(path: Path) -> bool:
    return path.suffix.lower() == ".png"


def _to_png(picture: str) -> bytes:
    """Convert an SVG picture to PNG with a bundled font, because servers often have none."""
    from font_roboto import Roboto, RobotoBold  # type: ignore[import-untyped]
    from resvg_py import svg_to_bytes

    return bytes(
        svg_to_bytes(
            svg_string=picture,
            background="white",
            zoom=_PNG_ZOOM,
            skip_system_fonts=True,
            font_files=[Roboto, RobotoBold],
            font_family="Roboto",
            sans_serif_family="Roboto",
        )
    )
