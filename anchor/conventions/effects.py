"""What a failed request did. Every error of a node and of the client has such an ``effect``.

Code decides by the attribute. The phrases for people are derived from it here and nowhere else.
"""

from __future__ import annotations

from enum import StrEnum


class Effect(StrEnum):
    """What a failed request did: ``NONE``, ``UNKNOWN``, ``PARTIAL`` or ``APPLIED``."""

    NONE = "none"
    """It changed nothing, and never will."""
    UNKNOWN = "unknown"
    """It may be applied now, later or never."""
    PARTIAL = "partial"
    """It has several steps, of which some were applied. The rest failed or is in doubt."""
    APPLIED = "applied"
    """It was applied, and only its result is lost."""

    def phrase(self, verb: str = "done") -> str:
        """Return the effect in words. ``verb`` names what was not done, such as "imported"."""
        return _PHRASES[self].format(verb)

    def explain(self, reason: object, verb: str = "done") -> str:
        """Return a message that gives the reason for a failure, and then its effect."""
        return f"{reason}; {self.phrase(verb)}"


_PHRASES = {
    Effect.NONE: "nothing was {}",
    Effect.UNKNOWN: "the write may have happened",
    Effect.PARTIAL: "part of the request was applied",
    Effect.APPLIED: "the write was applied",
}
