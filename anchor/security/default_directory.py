"""The default certificate directory of clients: the last one that ``secure new`` created.

The symlink ``~/.config/anchor/secure`` points to it. This works from any working directory, never
trusts a directory merely because it is the current one, and avoids a second copy of any secret.
Deleting the link removes the default.

If ``ANCHOR_SECURE`` names a node's directory, as in a container, that takes precedence.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.security.names import CA_FILE

if TYPE_CHECKING:
    from collections.abc import Mapping


def set_default_directory(directory: Path, environ: Mapping[str, str]) -> Path:
    """Make this directory the default and return the link; raises OSError."""
    link = _link(environ)
    if link is None:
        raise FileNotFoundError("this user's home directory is unknown")
    link.parent.mkdir(parents=True, mode=0o700, exist_ok=True)
    temporary = link.with_name(f".{link.name}.{os.getpid()}")
    temporary.symlink_to(directory.absolute(), target_is_directory=True)
    temporary.replace(link)
    return link


def linked_directory(environ: Mapping[str, str]) -> Path | None:
    """Return the directory that the link points to, if it contains a CA certificate."""
    link = _link(environ)
    return link.resolve() if link is not None and (link / CA_FILE).exists() else None


def find_default_directory(environ: Mapping[str, str]) -> Path | None:
    """Return the first default directory whose CA certificate is readable, or None."""
    node_directory = environ.get("ANCHOR_SECURE")
    for directory in (Path(node_directory) if node_directory else None, _link(environ)):
        if directory is not None and os.access(directory / CA_FILE, os.R_OK):
            return directory
    return None


def _link(environ: Mapping[str, str]) -> Path | None:
    configuration = environ.get("XDG_CONFIG_HOME", "")
    try:
        base = Path(configuration) if configuration else Path("~/.config").expanduser()
    except RuntimeError:
        return None
    return base / "anchor" / "secure"
