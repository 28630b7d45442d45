"""Tabulates and plots the results of ``tests.benchmarks.overload``. Each run is one load."""

from __future__ import annotations

import math

from tests.benchmarks.comparison.results import number
from tests.benchmarks.publishing.tables import table

TABULATED_LOAD = 3  # times the capacity
PLOTTED_API = "grpc"

_PANEL, _LEFT, _TOP, _PLOT_WIDTH, _PLOT_HEIGHT = 270, 44, 60, 200, 160
# Readable on light and dark backgrounds.
_STYLE = (
    "text{font:12px system-ui,sans-serif;fill:#57606a}.head{font-weight:600;font-size:14px}"
    "path{fill:none;stroke:#8b949e}polyline{fill:none;stroke-width:2}"
    "@media(prefers-color-scheme:dark){text{fill:#c9d1d9}}"
)
_COLORS = {"anchor": "#2f81f7", "etcd": "#d4802b"}


def tabulate(rows):
    """Tabulate each store's run at the highest load."""
    head = "Per second", "Store", "Capacity", "Offered", "Served", "Of capacity", "Light client"
    lines = [
        [
            row.title,
            store,
            *(number(run[name]) for name in ("capacity", "offered", "served")),
            f"{run['served'] / run['capacity']:.0%}",
            f"{run['light_percent']:.1f}%",
            run["leases_lost"],
            run["elections"],
            f"{run['recovery_seconds']:.1f} s",
        ]
        for row in rows
        for store, (*_, run) in row.samples.items()
    ]
    return table([*head, "Leases lost", "Elections", "Recovery"], lines)


def plot(rows):
    """Return an SVG of served against offered requests, with a panel for each kind."""
    rows = [row for row in rows if row.name.startswith(PLOTTED_API)]
    legend = " and ".join(f'<tspan fill="{c}">{store}</tspan>' for store, c in _COLORS.items())
    size = f"{_PANEL * len(rows)} {_TOP + _PLOT_HEIGHT + 40}"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {size}" role="img">',
        f"<style>{_STYLE}</style>",
        f'<text class="head" y="18">Requests per second that {legend} serve within 1 s</text>',
    ]
    for position, row in enumerate(rows):
        origin = f"{position * _PANEL + _LEFT} {_TOP + _PLOT_HEIGHT}"
        parts += f'<g transform="translate({origin})">', *_panel(row), "</g>"
    return "\n".join(parts) + "\n</svg>\n"


def _panel(row):
    runs = [run for each in row.samples.values() for run in each]
    right, top = (
        2000 * math.ceil(max(run[name] for run in runs) / 2000) for name in ("offered", "served")
    )
    yield f'<text class="head" y="{-_PLOT_HEIGHT - 14}">{row.title}</text>'
    yield f'<path d="M0 {-_PLOT_HEIGHT}V0H{_PLOT_WIDTH}"/>'
    yield f'<text x="{_PLOT_WIDTH // 2}" y="34" text-anchor="middle">offered per second</text>'
    for share in 0, 0.5, 1:
        x, y = share * _PLOT_WIDTH, 4 - share * _PLOT_HEIGHT
        yield f'<text x="{x:.0f}" y="17" text-anchor="middle">{share * right:,.0f}</text>'
        yield f'<text x="-5" y="{y:.0f}" text-anchor="end">{share * top:,.0f}</text>'
    for store, each in row.samples.items():
        points = " ".join(
            f"{run['offered'] / right * _PLOT_WIDTH:.0f},{-run['served'] / top * _PLOT_HEIGHT:.0f}"
            for run in each
        )
        yield f'<polyline stroke="{_COLORS[store]}" points="0,0 {points}"/>'
