"""The container images: this version and the latest release."""

from __future__ import annotations

import compileall
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from tests.packaging.image import image_of
from tests.released.versions import RELEASED, NoHistoryError, sources_of

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

PACKAGES = "/usr/local/lib/anchor"  # in the image


class Image(NamedTuple):
    """An image's root directory and configuration.

    ``additions`` are files and directories mounted over the root.
    """

    root: Path
    entrypoint: Sequence[str]
    command: Sequence[str]
    environment: dict[str, str]
    user: int  # and group
    additions: tuple[tuple[Path, str], ...] = ()


def build_images(file: Path) -> dict[str, Image]:
    """Return the images by name. ``anchor:latest`` is ``examples/docker`` built with ``file``.

    ``anchor:released`` is missing if the checkout has no Git history.
    """
    built = image_of(file)
    latest = Image(built.root, built.entrypoint, built.command, built.environment, built.user)
    images = {"anchor:latest": latest}
    with suppress(NoHistoryError):
        images["anchor:released"] = _with_released_code(latest)
    return images


def _with_released_code(image: Image) -> Image:
    sources = sources_of(RELEASED[-1].commit) / "anchor"
    compileall.compile_dir(sources, quiet=1)  # the mount is read-only later
    return image._replace(additions=((sources, f"{PACKAGES}/anchor"),))
