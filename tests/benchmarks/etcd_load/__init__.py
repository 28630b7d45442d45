"""Runs the load generator that uses etcd's Go client."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from tests.benchmarks.harness.wrk import LoadResult
from tests.golang import build_program

if TYPE_CHECKING:
    from tests.benchmarks.harness.cases import Case


def run_etcd_load(urls: list[str], case: Case, seconds: int) -> LoadResult:
    """Run a case with its clients spread over these nodes."""
    flags = {
        "kind": case.kind,
        "endpoints": ",".join(url.removeprefix("http://") for url in urls),
        "clients": case.clients,
        "duration": f"{seconds}s",
        "value-size": case.value_bytes,
        "keys": case.keys,
    }
    program = str(build_program(Path(__file__).parent))
    command = [program, *(f"-{name}={value}" for name, value in flags.items())]
    found = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    rate = found["requests"] / found["seconds"]
    return LoadResult(found["requests"], rate, found["p50_ms"], found["p99_ms"], found["errors"])
