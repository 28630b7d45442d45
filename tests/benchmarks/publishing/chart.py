"""Draws the throughput ratios to etcd as a bar chart for the manual."""

from __future__ import annotations

from collections.abc import Sequence
from math import log2

from tests.benchmarks.comparison.results import Row
from tests.benchmarks.publishing.tables import label

_WIDTH, _LEFT, _RIGHT, _BAR, _GAP, _HEAD = 800, 310, 60, 18, 8, 38
_TITLE = "Throughput of anchor ÷ etcd, with the same gRPC client (logarithmic scale)"
# Readable on light and dark backgrounds.
_STYLE = (
    "text{font:13px system-ui,sans-serif;fill:#57606a}.head{font-weight:600;font-size:15px}"
    ".figure{font-weight:600}.bar{fill:#2f81f7}.less{fill:#d4802b}"
    ".one{stroke:#8b949e;stroke-dasharray:3 3}"
    "@media(prefers-color-scheme:dark){text{fill:#c9d1d9}}"
)


def draw(rows: Sequence[Row]) -> str:
    """Return an SVG of each row's ratio. Bars start at etcd's rate, on a logarithmic scale."""
    positions = [0.0, *(log2(row.ratio()) for row in rows)]
    scale = (_WIDTH - _LEFT - _RIGHT) / max(1.0, max(positions) - min(positions))
    one, end = _LEFT - min(positions) * scale, _HEAD + len(rows) * (_BAR + _GAP)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH} {end}" role="img">',
        f"<style>{_STYLE}</style>",
        f'<text class="head" x="0" y="18">{_TITLE}</text>',
        *(_bar(row, one, scale, _HEAD + n * (_BAR + _GAP)) for n, row in enumerate(rows)),
        f'<line class="one" x1="{one:.0f}" x2="{one:.0f}" y1="{_HEAD - _GAP}" y2="{end}"/>',
        "</svg>",
    ]
    return "\n".join(parts) + "\n"


def _bar(row: Row, one: float, scale: float, y: int) -> str:
    middle = y + _BAR // 2 + 5
    left, right = sorted((one, one + log2(row.ratio()) * scale))
    kind = "bar" if row.ratio() >= 1 else "bar less"
    return (
        f'<text x="{_LEFT - 10}" y="{middle}" text-anchor="end">{label(row)}</text>'
        f'<rect class="{kind}" x="{left:.0f}" y="{y}" width="{right - left:.0f}" height="{_BAR}"/>'
        f'<text class="figure" x="{right + 8:.0f}" y="{middle}">{row.ratio():.2f}</text>'
    )
