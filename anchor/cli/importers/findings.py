"""What a conversion reports besides the keys: an error, or findings that the user should know."""

from __future__ import annotations

from dataclasses import dataclass, field

MAX_WARNINGS = 10


class ImportFormatError(Exception):
    """A file cannot be imported. The message has the position, the reason and what to do."""


@dataclass(slots=True)
class Findings:
    """What the file contains that an import does not keep."""

    leased: int = 0
    """The number of etcd keys that had a lease."""
    is_etcd: bool = False
    warnings: list[str] = field(default_factory=list)

    def warn(self, warning: str) -> None:
        """Record a warning, unless it is a repetition or there are too many."""
        if warning not in self.warnings and len(self.warnings) < MAX_WARNINGS:
            self.warnings.append(warning)
