"""Keeps a recurring warning from flooding the log."""

from __future__ import annotations

MAX_SUBJECTS = 1000


class WarningLimiter:
    """Allows one warning about each subject in each interval.

    Beyond ``MAX_SUBJECTS``, it evicts the subject whose last warning is the oldest.
    """

    def __init__(self, interval_seconds: float) -> None:
        self._interval_seconds = interval_seconds
        self._quiet_until: dict[str, float] = {}  # by subject, least recently warned first

    def allow(self, now: float, subject: str = "") -> bool:
        """Return whether to warn now, and if so, start the subject's next interval."""
        if now < self._quiet_until.get(subject, now):
            return False
        self._quiet_until.pop(subject, None)
        self._quiet_until[subject] = now + self._interval_seconds
        if len(self._quiet_until) > MAX_SUBJECTS:
            del self._quiet_until[next(iter(self._quiet_until))]
        return True
