"""Finds time zones, and converts between datetimes and milliseconds since the Unix epoch."""

from __future__ import annotations

import re
import sys
from datetime import UTC, datetime, timedelta, timezone, tzinfo

MILLISECOND = timedelta(milliseconds=1)

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_OFFSET = re.compile(r"[+-](?:[01][0-9]|2[0-3]):[0-5][0-9]")


def find_zone(zone: object) -> tzinfo:
    """Return the zone for an IANA name, an offset or a tzinfo. Raises TypeError or ValueError.

    The default is UTC and never the host's own zone, on which hosts could disagree. UTC and offsets
    need no time zone database.
    """
    if isinstance(zone, tzinfo):
        return zone
    if zone is None:
        return UTC
    if not isinstance(zone, str):
        raise TypeError(f"timezone must be a str or a tzinfo, not {type(zone).__name__}")
    if zone.upper() in {"UTC", "ETC/UTC"}:
        return UTC
    if _OFFSET.fullmatch(zone):
        return timezone(int(zone[0] + "1") * timedelta(hours=int(zone[1:3]), minutes=int(zone[4:])))
    if zone.lower() in {"local", "localtime"}:
        raise ValueError(f"the time zone {zone!r} can differ between hosts; name the zone instead")
    import zoneinfo  # noqa: PLC0415 - it would slow down every import of the client

    try:
        return zoneinfo.ZoneInfo(zone)
    except (zoneinfo.ZoneInfoNotFoundError, OSError, ValueError):
        known = zoneinfo.available_timezones()
    if not known:
        # anchor.pyz runs without site-packages, so it would not find the package from PyPI.
        pip = "" if sys.flags.no_site else " or with pip"
        raise ValueError(
            f"the time zone {zone!r} needs a time zone database, and this host has none; "
            f"install tzdata with the system's package manager{pip}"
        )
    similar = sorted(name for name in known if f"/{name}".lower().endswith(f"/{zone}".lower()))
    hint = f"did you mean {similar[0]}?" if similar else "use a name such as Europe/Berlin"
    raise ValueError(f"unknown time zone {zone!r}; {hint}")


def offset_ms(time_ms: int, zone: tzinfo) -> int:
    """Return the zone's offset from UTC at an instant."""
    offset = (_EPOCH + time_ms * MILLISECOND).astimezone(zone).utcoffset()
    return (offset or timedelta()) // MILLISECOND


def to_datetime(time_ms: int, zone: tzinfo = UTC) -> datetime:
    """Return an instant as the zone's local time, with a fixed offset.

    Python compares datetimes of one zone by their local time, so with the zone itself, the two
    occurrences of a repeated hour would be equal.
    """
    return (_EPOCH + time_ms * MILLISECOND).astimezone(
        timezone(offset_ms(time_ms, zone) * MILLISECOND)
    )


def to_ms(time: datetime) -> int:
    """Return the instant of an aware datetime."""
    return (time - _EPOCH) // MILLISECOND
