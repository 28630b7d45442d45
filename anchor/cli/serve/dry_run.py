"""``--dry-run``: checks a node's settings, also while a node runs with the same ones."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.cli.serve import preflight

if TYPE_CHECKING:
    from anchor.cli.parse.actions import CheckNodes


def run(plan: CheckNodes) -> int:
    """Print OK. Raises StartError for settings that would keep a node from starting."""
    for settings in plan.nodes:
        preflight.check_settings(settings, os.environ)
    print("OK", flush=True)
    return 0
