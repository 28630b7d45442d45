"""``bench``: asks a node for a plan, and runs it through client connections of this process."""

from __future__ import annotations

import base64
import contextlib
import os
import signal
import sys
from typing import TYPE_CHECKING, Any

from anchor.bench.engine import Benchmark
from anchor.bench.plan import PROGRESS_SECONDS, Plan, unused_prefix
from anchor.cli.diagnostics.bench.target import NetworkTarget
from anchor.cli.diagnostics.routes import reading
from anchor.cli.errors import fail
from anchor.cli.history.printer import write_lines
from anchor.cli.output import ERROR, OK, write_json
from anchor.cli.progress import StatusLine, progress_bar
from anchor.client import Refused
from anchor.client.core.responses import UPGRADING
from anchor.reports.bench import describe_throughput, plan_lines, result_lines
from anchor.reports.lines import bytes_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

_FIELDS = {"clients": "clients", "value-bytes": "value_bytes", "max-bytes": "max_bytes"}
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def run(client: Client, command: RunSubcommand) -> int:
    """Run the load test and print its result. Exits with 1 if any request failed."""
    with reading("/bench"):
        document = {"plan": _request_plan(client, command)}
        fields = {name: document["plan"][name] for name in Plan._fields}
        plan = Plan(**{**fields, "prefix": bytes_of(document["plan"], "prefix")})
        if not command.as_json:
            write_lines(plan_lines(document["plan"], plan.prefix))
    if command.is_dry_run:
        if command.as_json:
            write_json(document)
        return OK
    benchmark = Benchmark(plan, NetworkTarget(client, plan.consistency))
    with _stopping_on_signals(benchmark) as signals, StatusLine() as line:
        benchmark.start()
        while not benchmark.wait(PROGRESS_SECONDS):
            progress = benchmark.progress()
            bar = progress_bar(progress["fraction"])
            line.show(f"{progress['phase']:<6} {bar}  {describe_throughput(progress)}")
    document |= benchmark.result()
    if command.as_json:
        write_json(document)
    else:
        has_blocks = sys.stdout.isatty() and sys.stdout.encoding == "utf-8"
        write_lines(result_lines(document, "█" if has_blocks else "#"))
    if signals:
        return fail("bench", "interrupted; the figures are incomplete", 128 + signals[0])
    return _report_errors(document)


def _request_plan(client: Client, command: RunSubcommand) -> dict[str, Any]:
    """Return the plan as JSON fields. A node knows the user's permissions and the free space."""
    options = command.options
    fields = {field: options[name] for name, field in _FIELDS.items() if name in options}
    if "duration" in options:
        fields["duration_seconds"] = options["duration"] / 1000
    fields["consistency"] = command.consistency
    parent = os.fsencode(options.get("prefix", ""))
    prefix = _prefix_fields(parent) if "prefix" in options else {}
    try:
        response = client.administer("POST", "/bench", {**fields, **prefix, "dry_run": True})
    except Refused as error:
        if error.code != UPGRADING:
            raise
        if "max_bytes" not in fields:
            detail = (
                "the nodes run an older version, which does not report how much a load test may "
                "write; set that yourself, as in --max-bytes 16MiB"
            )
            raise Refused(UPGRADING, detail, error.status) from None
        own = Plan(unused_prefix(parent), **fields)
        if problem := own.error():
            raise Refused("bad_request", problem, 400) from None
        return {**_prefix_fields(own.prefix), **own.fields()}
    return dict(response["plan"])


def _prefix_fields(prefix: bytes) -> dict[str, str]:
    try:
        return {"prefix": prefix.decode()}
    except UnicodeDecodeError:
        return {"prefix": base64.b64encode(prefix).decode(), "prefix_encoding": "base64"}


@contextlib.contextmanager
def _stopping_on_signals(benchmark: Benchmark) -> Iterator[list[int]]:
    """Let a first signal end the test in order, and yield a list that then has its number."""
    received: list[int] = []
    previous = {number: signal.getsignal(number) for number in _SIGNALS}

    def restore() -> None:
        for number, handler in previous.items():
            signal.signal(number, handler)

    def on_signal(number: int, _frame: object) -> None:
        received.append(number)
        benchmark.stop()
        restore()
        if not benchmark.has_started:  # it may be waiting for a leader
            signal.raise_signal(number)

    for number, handler in previous.items():
        if handler != signal.SIG_IGN:  # as under nohup
            signal.signal(number, on_signal)
    try:
        yield received
    finally:
        restore()


def _report_errors(result: dict[str, Any]) -> int:
    if error := result["error"]:
        return fail("bench", f"stopped early: {error['code']}: {error['detail']}", ERROR)
    code = OK
    for name in ("writes", "reads"):
        if error := result[name] and result[name]["last_error"]:
            failed = f"{result[name]['errors']:,} of the {name} failed"
            code = fail("bench", f"{failed}; the last: {error['code']}: {error['detail']}", ERROR)
    return code
