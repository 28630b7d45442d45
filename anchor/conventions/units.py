"""Formats sizes and durations. The short forms fit the narrow columns of the dashboard."""

from __future__ import annotations

_SIZE_UNITS = ("B", "KiB", "MiB", "GiB", "TiB")
_TIME_UNITS = (("days", 86_400), ("h", 3600), ("min", 60))
_MILLISECOND_UNITS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000}


def format_size(size_bytes: float) -> str:
    """Format a size: ``512 B``, ``1.5 MiB``, ``120.0 GiB``."""
    size, unit = _scale_size(size_bytes, 1024)
    return f"{size:.{0 if unit == 'B' else 1}f} {unit}"


def format_short_size(size_bytes: float) -> str:
    """Format a size with about three digits: ``512 B``, ``1.5 MiB``, ``120 GiB``."""
    size, unit = _scale_size(size_bytes, 1000)
    return f"{size:.{0 if unit == 'B' or size >= 99.95 else 1}f} {unit}"


def _scale_size(size: float, limit: int) -> tuple[float, str]:
    """Return the size in the first unit in which it is below ``limit``, and that unit."""
    unit = 0
    while size >= limit and unit < len(_SIZE_UNITS) - 1:
        size, unit = size / 1024, unit + 1
    return size, _SIZE_UNITS[unit]


def format_latency(ms: float) -> str:
    """Format a latency with three significant digits: ``0.351 ms``, ``4.21 ms``, ``2.5 s``."""
    return f"{ms:.3g} ms" if ms < 1000 else f"{ms / 1000:.3g} s"


def format_short_latency(ms: float) -> str:
    """Format a latency: ``0.35 ms``, ``4.2 ms``, ``120 ms``, ``2.5 s``."""
    if ms >= 99_500:
        return format_short_duration(ms / 1000)
    if ms >= 999.5:
        return f"{ms / 1000:.1f} s"
    digits = 0 if ms >= 99.95 else 1 if ms >= 0.995 else 2
    return f"{ms:.{digits}f} ms"


def format_duration(seconds: float) -> str:
    """Format a duration for a message: ``0.4 ms``, ``90 s``, ``3.5 h``."""
    unit, number = ("s", seconds) if seconds >= 1 else ("ms", max(seconds, 0) / 0.001)
    for name, unit_seconds in _TIME_UNITS:
        if seconds >= 2 * unit_seconds:
            unit, number = name, seconds / unit_seconds
            break
    return f"{number:.{0 if number >= 10 else 1}f} {unit}"


def format_short_duration(seconds: float) -> str:
    """Format an age or a countdown, rounded down: ``12 s``, ``4 min``, ``5 h``, ``3 days``."""
    whole = max(0, int(seconds))
    if whole < 100:
        return f"{whole} s"
    if whole < 100 * 60:
        return f"{whole // 60} min"
    if whole < 48 * 3600:
        return f"{whole // 3600} h"
    return f"{whole // 86_400} days"


def format_flag_duration(ms: int) -> str:
    """Format a duration as the value of a flag: ``150ms``, ``1.5s``."""
    return f"{ms / 1000:g}s" if ms >= 1000 else f"{ms}ms"


def format_exact_duration(ms: int) -> str:
    """Format a flag's limit in the largest unit that needs no fraction: ``1500ms``, ``24h``."""
    unit, unit_ms = [each for each in _MILLISECOND_UNITS.items() if ms % each[1] == 0][-1]
    return f"{ms // unit_ms}{unit}" if ms else "0"
