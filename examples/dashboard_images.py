"""Render the dashboard of a real cluster as SVG, before and after a failover.

The script starts three nodes, runs a load for some minutes, and then kills the leader. Run it in a
checkout, with the Python that ``python3 -m tests --environment`` prints:

    python examples/dashboard_images.py
"""

from __future__ import annotations

import argparse
import itertools
import json
import math
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from xml.sax.saxutils import escape

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from anchor.client import Client, ClientError
from anchor.tui.live import LiveDashboard
from anchor.tui.themes import BOLD, DEFAULT, theme_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.tui.canvas import Canvas, Cell

HERE = Path(__file__).resolve().parent
COLUMNS, LINES = 100, 30
CLIENTS = 6
AFTER_SECONDS = 12.0
"""Time between the election of the new leader and the second image."""

CELL_WIDTH, CELL_HEIGHT = 8.4, 18.0
MARGIN = 14.0
BACKGROUND, FOREGROUND = "#15181e", "#d0d0d0"
FONTS = "ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono','Liberation Mono',monospace"

# The part of a cell that a block character fills: left, top, right, bottom, from 0 to 1. Drawn as
# shapes, these characters join up in any font.
SHAPES = {
    **{character: (0, 1 - eighths / 8, 1, 1) for eighths, character in enumerate("▁▂▃▄▅▆▇█", 1)},
    "▀": (0, 0, 1, 0.5),
    "━": (0, 0.44, 1, 0.56),
    "─": (0, 0.47, 1, 0.53),
}


def svg_of(canvas: Canvas, theme_name: str = "dark") -> str:
    """Render a canvas as it looks on a 256-colour terminal."""
    width = canvas.width * CELL_WIDTH + 2 * MARGIN
    height = canvas.height * CELL_HEIGHT + 2 * MARGIN
    rows = "\n".join(
        element for y, row in enumerate(canvas.rows) for element in _row(y, row, theme_name)
    )
    return f"""\
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height:.0f}" width="{width:.0f}">
<rect width="100%" height="100%" rx="8" fill="{BACKGROUND}"/>
<g transform="translate({MARGIN},{MARGIN})" font-family="{FONTS}" font-size="14"
 shape-rendering="crispEdges">
{rows}
</g>
</svg>
"""


def _row(y: int, row: list[Cell], theme_name: str) -> Iterator[str]:
    theme = theme_of(theme_name, 256)
    x = 0
    for (style, marked), cells in itertools.groupby(row, key=lambda cell: cell[1:]):
        run = [character for character, _, _ in cells]
        colour, attribute, background = theme.colours_for(style, marked=marked)
        if background != DEFAULT:
            yield _rectangle(x, y, (0, 0, len(run), 1), _hex(background))
        fill = FOREGROUND if colour == DEFAULT else _hex(colour)
        for is_shape, part in itertools.groupby(enumerate(run, x), key=lambda at: at[1] in SHAPES):
            found = list(part)
            if is_shape:
                yield from _shapes(found, y, fill)
            else:
                yield from _text(found, y, fill, is_bold=attribute == BOLD)
        x += len(run)


def _shapes(cells: list[tuple[int, str]], y: int, fill: str) -> Iterator[str]:
    for character, same in itertools.groupby(cells, key=lambda cell: cell[1]):
        columns = [column for column, _ in same]
        left, top, right, bottom = SHAPES[character]
        yield _rectangle(columns[0], y, (left, top, right + len(columns) - 1, bottom), fill)


def _rectangle(x: int, y: int, sides: tuple[float, float, float, float], fill: str) -> str:
    left, top, right, bottom = sides
    return (
        f'<rect x="{(x + left) * CELL_WIDTH:.1f}" y="{(y + top) * CELL_HEIGHT:.2f}" '
        f'width="{(right - left) * CELL_WIDTH:.1f}" height="{(bottom - top) * CELL_HEIGHT:.2f}" '
        f'fill="{fill}"/>'
    )


def _text(cells: list[tuple[int, str]], y: int, fill: str, *, is_bold: bool) -> Iterator[str]:
    """Place each word at its column, stretched to the width of its cells."""
    for is_blank, part in itertools.groupby(cells, key=lambda cell: cell[1] == " "):
        if is_blank:
            continue
        word = list(part)
        weight = ' font-weight="bold"' if is_bold else ""
        yield (
            f'<text x="{word[0][0] * CELL_WIDTH:.1f}" y="{(y + 0.76) * CELL_HEIGHT:.1f}" '
            f'textLength="{len(word) * CELL_WIDTH:.1f}" lengthAdjust="spacingAndGlyphs" '
            f'fill="{fill}"{weight}>{escape("".join(character for _, character in word))}</text>'
        )


def _hex(colour: int) -> str:
    """Convert one of xterm's 256 colours to HTML notation."""
    if colour >= 232:
        level = 8 + 10 * (colour - 232)
        return f"#{level:02x}{level:02x}{level:02x}"
    steps = (0, 95, 135, 175, 215, 255)
    red, green, blue = (steps[(colour - 16) // divisor % 6] for divisor in (36, 6, 1))
    return f"#{red:02x}{green:02x}{blue:02x}"


# --------------------------------------------------------------------- the cluster


def free_ports(count: int) -> list[int]:
    """Return ports that are currently free."""
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [probe.getsockname()[1] for probe in probes]


class Cluster:
    """Three node processes."""

    def __init__(self, directory: Path) -> None:
        ports = free_ports(6)
        self.endpoints = [f"127.0.0.1:{port}" for port in ports[3:]]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        for number, (port, http_port) in enumerate(zip(ports[:3], ports[3:], strict=True), 1):
            name = f"node{number}"
            command = [sys.executable, "-m", "anchor", "--id", name, "--port", str(port)]
            command += ["--http-port", str(http_port), "--dir", str(directory / name)]
            if number > 1:
                command += ["--peers", f"127.0.0.1:{ports[0]}"]
            with (directory / f"{name}.log").open("wb") as log:
                self.processes[name] = subprocess.Popen(  # noqa: S603 - our own program
                    command, stdout=log, stderr=log, cwd=HERE.parent
                )

    def stop(self) -> None:
        """Stop the remaining nodes."""
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(20)


def generate_load(endpoints: list[str], stopped: threading.Event) -> None:
    """Read and write keys at a varying rate until ``stopped`` is set."""
    rng = random.Random()  # noqa: S311 - not used for secrets
    with Client(endpoints, timeout=5) as client:
        while not stopped.wait(rng.expovariate(30 + 15 * math.sin(time.monotonic() / 25))):
            key = f"orders/{rng.randrange(5000):04}"
            with suppress(ClientError):
                if rng.random() < 0.3:
                    client.put(key, json.dumps({"state": "paid", "total": rng.randrange(10_000)}))
                else:
                    client.get(key)


def main() -> None:
    """Start a cluster, kill its leader, and save an image before and after."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=300.0, help="of load before the kill")
    parser.add_argument("directory", type=Path, nargs="?", default=HERE)
    arguments = parser.parse_args()
    stopped = threading.Event()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        cluster = Cluster(Path(directory))
        stack.callback(cluster.stop)
        live = stack.enter_context(LiveDashboard(cluster.endpoints, lambda *_: ""))
        dashboard = live.dashboard

        def update_until(is_done: Callable[[], bool]) -> None:
            while not is_done():
                time.sleep(0.1)
                live.process_messages()
                dashboard.draw(COLUMNS, LINES)  # some parts poll only while they are drawn

        def save_image(name: str) -> None:
            canvas = dashboard.draw(COLUMNS, LINES)
            (arguments.directory / name).write_text(svg_of(canvas))
            print("\n".join(canvas.lines()))

        update_until(lambda: dashboard.model.cluster.voters_up == 3)
        stack.callback(stopped.set)
        for client in range(CLIENTS):
            at = client % 3
            endpoints = cluster.endpoints[at:] + cluster.endpoints[:at]
            threading.Thread(target=generate_load, args=(endpoints, stopped), daemon=True).start()
        update_until(_after(arguments.seconds))
        save_image("dashboard.svg")
        killed = dashboard.model.cluster.leader_id or ""
        cluster.processes[killed].kill()
        update_until(lambda: dashboard.model.cluster.leader_id not in {None, killed})
        update_until(_after(AFTER_SECONDS))
        save_image("dashboard_new_leader.svg")


def _after(seconds: float) -> Callable[[], bool]:
    end = time.monotonic() + seconds
    return lambda: time.monotonic() >= end


if __name__ == "__main__":
    main()
