"""Runs wrk and parses its output."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.processes import children_of
from tests.support.programs.debian import unpack_packages

_UNITS = {"us": 1e-3, "ms": 1.0, "s": 1e3}


class LoadResult(NamedTuple):
    """Request count, requests per second, median and 99th percentile latency, and errors."""

    requests: int
    rate: float
    p50_ms: float
    p99_ms: float
    errors: float


@cache
def wrk_command() -> list[str]:
    """Return the command for wrk, from the PATH or else from Debian's package."""
    if shutil.which("wrk"):
        return ["wrk"]
    root = unpack_packages("bookworm", "wrk", "libluajit-5.1-2")
    libraries = next(root.glob("usr/lib/*/libluajit*")).parent
    return ["env", f"LD_LIBRARY_PATH={libraries}", str(root / "usr/bin/wrk")]


def run_wrk(url: str, script: str, threads: int, clients: int, seconds: int) -> LoadResult:
    """Run wrk with a Lua script."""
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as file:
        file.write(script)
        file.flush()
        arguments = [*wrk_command(), f"-t{threads}", f"-c{clients}", f"-d{seconds}s", "--latency"]
        output = subprocess.run(
            [*arguments, "-s", str(Path(file.name)), url],
            check=True,
            capture_output=True,
            text=True,
        ).stdout
    rate = re.search(r"Requests/sec:\s+([\d.]+)", output)
    latencies = dict(re.findall(r"^\s+(50|99)%\s+([\d.]+[mu]?s)", output, re.MULTILINE))
    errors = re.search(r"Non-2xx or 3xx responses: (\d+)", output)
    assert rate, output
    requests = re.search(r"(\d+) requests in", output)
    return LoadResult(
        int(requests[1]) if requests else 0,
        float(rate[1]),
        milliseconds(latencies["50"]),
        milliseconds(latencies["99"]),
        float(errors[1]) if errors else 0.0,
    )


def cpu_seconds(process_id: int) -> float:
    """Return the CPU time that a process and its children have used."""
    # Split after the command name, which is in parentheses and may contain anything.
    fields = Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()
    own = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return own + sum(map(cpu_seconds, children_of(process_id)))


def milliseconds(text: str) -> float:
    """Parse one of wrk's durations."""
    match = re.fullmatch(r"([\d.]+)([mu]?s)", text)
    assert match, text
    number, unit = match[1], match[2]
    return float(number) * _UNITS[unit]
