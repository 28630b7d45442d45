"""Renders violations as a self-contained HTML page, without scripts or external resources."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape

from tests.support.linearizability.checker import Violation
from tests.support.linearizability.report.svg import render_svg

STYLE = """
:root {
  color-scheme: light dark;
  --paper: #f6f5f1; --card: #fff; --ink: #1c2333; --quiet: #646c84; --line: #dedcd4;
  --bar: #e8edf8; --edge: #9fadcc; --wrong: #ffe3da; --wrong-edge: #cf3d17;
}
@media (prefers-color-scheme: dark) {
  :root {
    --paper: #10131a; --card: #191d27; --ink: #e7eaf3; --quiet: #98a0b8; --line: #2d3343;
    --bar: #27304a; --edge: #56658f; --wrong: #4d2218; --wrong-edge: #ff7d58;
  }
}
body {
  margin: 0 auto; padding: 2.5rem 1.5rem; max-width: 72rem;
  background: var(--paper); color: var(--ink); font: 16px/1.5 system-ui, sans-serif;
}
h1 { margin: 0; font-size: 1.6rem; }
h2 { margin: 0; font-size: 1.05rem; }
p { margin: .3rem 0 0; max-width: 46rem; }
.quiet { color: var(--quiet); }
section {
  margin-top: 1.5rem; padding: 1.2rem 1.5rem;
  background: var(--card); border: 1px solid var(--line); border-radius: 12px;
}
.drawing { margin-top: 1rem; overflow-x: auto; }
svg { display: block; }
text {
  fill: var(--ink); font: 13px ui-monospace, Menlo, Consolas, monospace;
  dominant-baseline: middle;
}
.client, .result { fill: var(--quiet); }
.lane { stroke: var(--line); }
.thread { fill: none; stroke: var(--wrong-edge); stroke-width: 2; stroke-dasharray: 1 5; }
.thread { stroke-linecap: round; }
rect { fill: var(--bar); stroke: var(--edge); }
.wrong rect { fill: var(--wrong); stroke: var(--wrong-edge); stroke-width: 1.5; }
.wrong .result { fill: var(--ink); font-weight: 600; }
.lost rect { fill: url(#fading-bar); stroke: url(#fading-edge); }
.wrong.lost rect { fill: url(#fading-wrong); stroke: url(#fading-wrong-edge); }
"""

LEGEND = (
    "Each row is a client. Each bar is an operation, from request to response, with its result. "
    "@3 is the ETag 3; a key's ETag increases with each write. A bar that fades got no response: "
    "that write may take effect at any later time, or never. Time runs to the right, not to scale."
)

FADING = ("bar", "edge", "wrong", "wrong-edge")  # colours of STYLE


def render_html(violations: Sequence[Violation]) -> str:
    """Return the HTML page for these violations, or for a linearizable history."""
    if violations:
        keys = "one key" if len(violations) == 1 else f"{len(violations)} keys"
        heading = "Not linearizable"
        verdict = (
            f"No order of the requests explains all responses for {keys}. "
            "Below are the conflicting operations; unrelated ones are omitted."
        )
    else:
        heading, verdict = "Linearizable", "An order of the requests explains all responses."
    return "\n".join(
        [
            '<!doctype html>\n<html lang="en">\n<meta charset="utf-8">',
            '<meta name="viewport" content="width=device-width">',
            f"<title>{heading}</title>\n<style>{STYLE}</style>",
            f"<h1>{heading}</h1>\n<p>{verdict}</p>",
            *([f'<p class="quiet">{LEGEND}</p>', gradient_definitions()] if violations else []),
            *map(section_of, violations),
            "</html>\n",
        ]
    )


def section_of(violation: Violation) -> str:
    """Return the HTML for one violation."""
    return (
        f"<section><h2>{escape(violation.key)}</h2>\n<p>{escape(violation.reason)}</p>\n"
        f'<div class="drawing">{render_svg(violation)}</div></section>'
    )


def gradient_definitions() -> str:
    """Return the SVG gradients that all drawings share."""
    gradients = (
        f'<linearGradient id="fading-{colour}">'
        f'<stop offset=".3" style="stop-color: var(--{colour})"/>'
        f'<stop offset="1" style="stop-color: var(--{colour}); stop-opacity: 0"/></linearGradient>'
        for colour in FADING
    )
    return f'<svg width="0" height="0" aria-hidden="true"><defs>{"".join(gradients)}</defs></svg>'
