"""Parses revisions and durations in query strings."""

from __future__ import annotations

import re

from anchor.api.http.responses import bad_request

_REVISION = re.compile(rb"[0-9]{1,19}")
_SECONDS = re.compile(rb"([0-9]{1,9}(?:\.[0-9]{0,9})?)(ms|s|m|h)?")
_UNITS = {b"ms": 0.001, b"s": 1.0, None: 1.0, b"m": 60.0, b"h": 3600.0}


def parse_revision(text: bytes, name: str) -> int:
    """Parse a revision; raises Problem."""
    if not _REVISION.fullmatch(text) or not int(text):
        raise bad_request(f"{name} is not a positive integer")
    return int(text)


def parse_duration(text: bytes, name: str) -> float:
    """Parse a duration into seconds, the default unit; raises Problem."""
    match = _SECONDS.fullmatch(text)
    if match is None:
        raise bad_request(f"{name} is not a duration, such as 30s or 5m")
    return float(match[1]) * _UNITS[match[2]]
