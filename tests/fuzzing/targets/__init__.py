"""One module per fuzzing target, named as on the command line."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from contextlib import AbstractContextManager
    from pathlib import Path

    from tests.fuzzing.target import Target


def load_target(name: str, recorded: Path | None = None) -> AbstractContextManager[Target]:
    """Import and open a target, with extra seeds from a real cluster if ``recorded`` is given."""
    return import_module(f"{__name__}.{name}").open_target(recorded)
