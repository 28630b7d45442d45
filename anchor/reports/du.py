"""Formats the usage of a prefix: its children, its largest keys and the node's storage."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import counted, printable
from anchor.conventions.units import format_size
from anchor.reports.lines import ItemLine, Style, bytes_of, show_key

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.documents.diagnostics import DiskUsage, Size, Storage
    from anchor.reports.lines import Line


def usage_lines(usage: DiskUsage, hint: str = "") -> list[Line]:
    """Return the tables. ``hint`` follows the number of children that are not listed."""
    lines = list(_children(usage, hint))
    if usage["children"] and (not is_flat(usage) or usage["largest_keys"] != _as_keys(usage)):
        lines += [[], *_largest_keys(usage)]
    if usage["storage"] is not None:
        lines += [[], *_storage(usage["storage"])]
    return lines


def is_flat(usage: DiskUsage) -> bool:
    """Return whether none of the listed children is a prefix."""
    return all("key" in child for child in usage["children"])


def _as_keys(usage: DiskUsage) -> list[dict[str, object]]:
    """Return the children in the format of the largest keys, which they may merely repeat."""
    return [{k: v for k, v in each.items() if k != "keys"} for each in usage["children"]]


def _children(usage: DiskUsage, hint: str) -> Iterator[Line]:
    width = max(len("KEYS"), len(f"{usage['keys']:,}"))

    def figures(row: Size) -> tuple[str, Style]:
        share = f"{row['bytes'] / usage['bytes']:.1%}" if usage["bytes"] else "-"
        return (
            f"{format_size(row['bytes']):>10}  {share:>6}  {row['keys']:>{width},}  ",
            Style.PLAIN,
        )

    yield [(f"{'SIZE':>10}  {'SHARE':>6}  {'KEYS':>{width}}  PREFIX OR KEY", Style.HEADING)]
    for child in usage["children"]:
        name, style = ("prefix", Style.POSITION) if "prefix" in child else ("key", Style.PLAIN)
        yield ItemLine([figures(child), (show_key(bytes_of(child, name)), style)], child)
    if more := usage["other"]["children"]:
        yield [figures(usage["other"]), (f"({more:,} more{hint})", Style.FAINT)]
    yield [figures(usage), ("(total)", Style.HEADING)]


def _largest_keys(usage: DiskUsage) -> Iterator[Line]:
    yield [(f"{'SIZE':>10}  LARGEST KEYS", Style.HEADING)]
    for key in usage["largest_keys"]:
        yield ItemLine(_sized(key["bytes"], show_key(bytes_of(key))), key)


def _storage(storage: Storage) -> Iterator[Line]:
    yield [(f"{'SIZE':>10}  STORAGE OF {printable(storage['node_id'])}", Style.HEADING)]
    yield _sized(storage["state_bytes"], "state: keys and history, compressed")
    yield _sized(storage["log_bytes"], "Raft log, with the newest data, which the state gets later")
    yield _sized(storage["snapshot_bytes"], "snapshots, beyond what they share with the state")
    yield _sized(storage["other_bytes"], "other files, mostly the reserve for a full disk")
    yield _sized(storage["disk_bytes"], f"(total; {format_size(storage['free_bytes'])} are free)")
    revisions = counted(int(storage["history_revisions"]), "revision")
    yield _sized(storage["history_bytes"], f"history of {revisions}, before compression")
    if quota_bytes := storage["quota_bytes"]:
        yield _sized(
            storage["quota_used_bytes"], f"used of the quota of {format_size(quota_bytes)}"
        )


def _sized(size_bytes: int, text: str) -> Line:
    return [(f"{format_size(size_bytes):>10}  ", Style.PLAIN), (text, Style.PLAIN)]
