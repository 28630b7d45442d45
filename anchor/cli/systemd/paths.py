"""Where the parts of the service are; ``anchor.cli.parse.service`` has those of its settings."""

from __future__ import annotations

from pathlib import Path

NAME = "anchor"
"""Of the service, and of its user."""

PROGRAM = Path("/usr/local/bin/anchor.pyz")
UNIT = Path("/etc/systemd/system/anchor.service")
STATE = Path("/var/lib/anchor")
CACHE = Path("/var/cache/anchor")
"""systemd makes these two, and they are the service's."""

HIDDEN = (Path("/home"), Path("/root"), Path("/run/user"), Path("/tmp"), Path("/var/tmp"))  # noqa: S108 - it writes nothing there
"""What the unit lets no service see: homes, and the temporary files of others."""


def is_hidden(path: Path) -> bool:
    """Whether the service could not see what is there."""
    return any(path.is_relative_to(place) for place in HIDDEN)
