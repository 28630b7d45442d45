"""Draws the throughput ratios to etcd as a bar chart for the manual."""

from __future__ import annotations

from statistics import median
from typing import TYPE_CHECKING

from tests.benchmarks.harness.cases import ETCD_KINDS, NATIVE_KINDS

if TYPE_CHECKING:
    from tests.benchmarks.harness.report import Report

_WIDTH, _LEFT, _RIGHT, _BAR, _GAP, _HEAD = 760, 270, 60, 20, 12, 42
# Readable on light and dark backgrounds.
_STYLE = (
    "text{font:13px system-ui,sans-serif;fill:#57606a}.head{font-weight:600;font-size:15px}"
    ".figure{font-weight:600}.bar{fill:#2f81f7}.less{fill:#d4802b}"
    ".one{stroke:#8b949e;stroke-dasharray:3 3}"
    "@media(prefers-color-scheme:dark){text{fill:#c9d1d9}}"
)


def draw(report: Report) -> str:
    """Return an SVG of each case's request rate relative to etcd."""
    ratios = {case: median(report.ratios(case)) for case in report.cases if report.ratios(case)}
    groups = {
        "HTTP on both (etcd's JSON gateway); etcd = 1": [
            case for case in ratios if case.kind not in ETCD_KINDS | NATIVE_KINDS.keys()
        ],
        "anchor over HTTP, etcd over gRPC": [c for c in ratios if c.kind in NATIVE_KINDS],
        "gRPC on both (etcd's Go client)": [case for case in ratios if case.kind in ETCD_KINDS],
    }
    scale = (_WIDTH - _LEFT - _RIGHT) / max([1.0, *ratios.values()])
    parts, y = [], 0
    for head, cases in groups.items():
        if not cases:
            continue
        parts.append(f'<text class="head" x="0" y="{y + 18}">{head}</text>')
        y += _HEAD
        one, end = _LEFT + scale, y + len(cases) * (_BAR + _GAP)
        for position, case in enumerate(cases):
            parts.append(_bar(case.short_name, ratios[case], scale, y + position * (_BAR + _GAP)))
        parts.append(f'<line class="one" x1="{one:.0f}" x2="{one:.0f}" y1="{y - 8}" y2="{end}"/>')
        y = end + _GAP
    size = f'viewBox="0 0 {_WIDTH} {y}" role="img"'
    opening = [f'<svg xmlns="http://www.w3.org/2000/svg" {size}>', f"<style>{_STYLE}</style>"]
    return "\n".join([*opening, *parts, "</svg>"]) + "\n"


def _bar(name: str, ratio: float, scale: float, y: int) -> str:
    middle = y + _BAR // 2 + 5
    kind = "bar" if ratio >= 1 else "bar less"
    return (
        f'<text x="{_LEFT - 10}" y="{middle}" text-anchor="end">{name}</text>'
        f'<rect class="{kind}" x="{_LEFT}" y="{y}" width="{ratio * scale:.0f}" height="{_BAR}" '
        f'rx="3"/><text class="figure" x="{_LEFT + ratio * scale + 8:.0f}" y="{middle}">'
        f"{ratio:.2f}</text>"
    )
