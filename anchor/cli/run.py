"""Executes a plan: prints a text, or runs a node, a cluster or a subcommand.

Each plan's module is imported on demand, so that subcommands do not pay for a node's imports.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import signal
import sys
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli import deferred_imports
from anchor.cli.parse import actions
from anchor.cli.parse.subcommands import load
from anchor.cli.terminal.errors import StartError, print_error, print_note
from anchor.cli.terminal.streams import OutputError, guarded_stdout
from anchor.cli.usage import manual

if TYPE_CHECKING:
    from collections.abc import Callable

OK, ERROR, USAGE, INTERRUPTED = 0, 1, 2, 130


# The module in anchor.cli whose ``run`` function executes each kind of plan, except a LocalPlan.
_MODULES = {
    actions.RunNode: "serve.run_node",
    actions.RunCluster: "serve.local_cluster",
    actions.CheckNodes: "serve.dry_run",
    actions.RunSubcommand: "commands.dispatch",
    actions.RunDashboard: "commands.monitor.dashboard",
}


def execute(plan: actions.Plan, idempotency_key: str = "") -> int:
    """Execute the plan and return the exit code. A ``StartError`` prints without a traceback.

    ``idempotency_key`` is that of the plan's write, if :mod:`anchor.cli.quick` has sent it.
    """
    if isinstance(plan, actions.RunSubcommand):
        plan = replace(plan, idempotency_key=idempotency_key)
    load_imports_if_long_running(plan)
    # These write colors, and escape what they show themselves.
    is_raw = isinstance(plan, actions.RunNode | actions.RunCluster | actions.RunDashboard)
    return _report_errors(partial(_execute, plan), is_raw=is_raw)


def load_imports_if_long_running(plan: actions.Plan) -> None:
    """Perform the deferred imports, unless the plan is for a short command."""
    if isinstance(plan, actions.RunSubcommand):
        subcommand = load(plan.subcommand)
        if subcommand.runs_long(plan):
            deferred_imports.finish(subcommand.never_uses)
    elif isinstance(plan, actions.LocalPlan):
        if plan.runs_long():
            deferred_imports.finish()
    elif not isinstance(plan, actions.Show | actions.UsageErrors):
        deferred_imports.finish()


def finish_output(content: bytes) -> int:
    """Write what :mod:`anchor.cli.quick` could not, and return the exit code."""

    def write() -> int:
        sys.stdout.buffer.write(content)
        sys.stdout.buffer.flush()
        return OK

    return _report_errors(write)


def _report_errors(run: Callable[[], int], *, is_raw: bool = False) -> int:
    try:
        if signal.getsignal(signal.SIGINT) == signal.SIG_DFL:  # as ``process`` has set it
            signal.signal(signal.SIGINT, signal.default_int_handler)
        with contextlib.nullcontext() if is_raw else guarded_stdout():
            return run()
    except OutputError as error:
        print_error(str(error))
        return ERROR
    except StartError as error:
        for line in error.lines:
            print_error(line)
        return ERROR
    except BrokenPipeError:  # the reader has seen enough, as in `ls | head`
        return ERROR
    except KeyboardInterrupt:
        return INTERRUPTED
    finally:
        _flush_output()


def _flush_output() -> None:
    """Flush the standard streams, and redirect a broken one so that Python does not warn on exit.

    The flush fails if a pipe was closed or the terminal hung up.
    """
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            with contextlib.suppress(OSError):
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _execute(plan: actions.Plan) -> int:
    if isinstance(plan, actions.Show):
        _show(plan)
        return OK
    if isinstance(plan, actions.RunNode | actions.RunCluster):
        from anchor.system import line_writer, supervisor  # noqa: PLC0415 - only servers need them

        supervisor.ignore_signals()
        line_writer.unblock_stderr()
    for warning in plan.warnings:
        print_error(f"warning: {warning}")
    if isinstance(plan, actions.UsageErrors):
        for line in plan.lines:
            print_error(line)
        if plan.hint:
            print_note(plan.hint)
        return USAGE
    if isinstance(plan, actions.LocalPlan):
        module = sys.modules[type(plan).__module__]
    else:
        module = importlib.import_module(f"anchor.cli.{_MODULES[type(plan)]}")
    exit_code: int = module.run(plan)
    return exit_code


def _show(plan: actions.Show) -> None:
    text = _encodable(plan.text)
    if plan.is_page and sys.stdout.isatty():
        manual.show_in_pager(text)
    else:
        print(text, flush=True)


def _encodable(text: str) -> str:
    """Escape characters that standard output cannot encode, such as those in a program name."""
    encoding = sys.stdout.encoding or "utf-8"
    return text.encode(encoding, "backslashreplace").decode(encoding)
