"""The folder that ``secure new`` made last for this user: clients look there if told nothing.

A link in the user's own configuration leads to it, ``~/.config/anchor/secure``. So it is found from
every directory, and no folder is believed only because somebody stands in it; and there is no
second copy of a secret. Who deletes the link has it forgotten.

Where the environment names a node's own folder, as in a container, that counts instead.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.security.names import AUTHORITY_FILE

if TYPE_CHECKING:
    from collections.abc import Mapping


def remember(directory: Path, environ: Mapping[str, str]) -> Path:
    """Have clients find this folder; gives the link. Raises OSError."""
    link = _link(environ)
    if link is None:
        raise FileNotFoundError("nobody knows where this user's home is")
    link.parent.mkdir(parents=True, mode=0o700, exist_ok=True)
    new = link.with_name(f".{link.name}.{os.getpid()}")
    new.symlink_to(directory.absolute(), target_is_directory=True)
    new.replace(link)
    return link


def remembered(environ: Mapping[str, str]) -> Path | None:
    """Give the folder to which the link leads, if it is there."""
    link = _link(environ)
    return link.resolve() if link is not None and (link / AUTHORITY_FILE).exists() else None


def found(environ: Mapping[str, str]) -> Path | None:
    """Give the folder, if there is one and it can be read."""
    of_node = environ.get("ANCHOR_SECURE")
    for folder in (Path(of_node) if of_node else None, _link(environ)):
        if folder is not None and os.access(folder / AUTHORITY_FILE, os.R_OK):
            return folder
    return None


def _link(environ: Mapping[str, str]) -> Path | None:
    configuration = environ.get("XDG_CONFIG_HOME", "")
    try:
        base = Path(configuration) if configuration else Path("~/.config").expanduser()
    except RuntimeError:
        return None
    return base / "anchor" / "secure"
