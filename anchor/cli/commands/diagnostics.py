"""Declares the diagnostics, whose handlers are in :mod:`anchor.cli.diagnostics`."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from anchor.bench import plan
from anchor.cli.options import value_types
from anchor.cli.options.options import DRY_RUN_SWITCH, OWN, Option
from anchor.cli.parse.subcommands import CommandLine, Subcommand

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

DU_OPTIONS = (
    Option("separator", "TEXT", str, OWN, "what ends a sub-prefix (default /)"),
    Option("limit", "N", value_types.integer(1, 1000), OWN,
           "how many sub-prefixes and keys to list (default 20)"),
)  # fmt: skip

TOP_OPTIONS = (
    Option("once", "", value_types.boolean, OWN, "print the last minute and exit", "switch"),
    Option("by", "ORDER", value_types.one_of("requests", "bytes"), OWN,
           "rank by requests (default) or bytes"),
    Option("seconds", "N", value_types.integer(5, 60), OWN,
           "the period, 5 to 60 (default 60, live 10)"),
    Option("limit", "N", value_types.integer(1, 100), OWN, "rows per table (default 10)"),
)  # fmt: skip

SLOW_OPTIONS = (
    Option("limit", "N", value_types.integer(1, 1000), OWN,
           "how many requests to list (default 20)"),
)  # fmt: skip

DOCTOR_OPTIONS = (
    Option("bundle", "FILE", value_types.directory, OWN,
           "also write a support archive without values or secrets"),
)  # fmt: skip

BENCH_OPTIONS = (
    Option("duration", "TIME",
           value_types.milliseconds(int(1000 * plan.MIN_DURATION_SECONDS),
                                    1000 * plan.MAX_DURATION_SECONDS, 1000),
           OWN, "how long to write, and then to read (default 3s)"),
    Option("clients", "N", value_types.integer(1, plan.MAX_CLIENTS), OWN,
           "concurrent connections, spread over the endpoints (default 16)"),
    Option("value-bytes", "SIZE", value_types.byte_count(0, plan.MAX_VALUE_BYTES), OWN,
           "size of each value (default 100)"),
    Option("max-bytes", "SIZE", value_types.byte_count(1, plan.HIGHEST_MAX_BYTES), OWN,
           "stop writing after this much (default 16MiB, or less to spare the history)"),
    Option("prefix", "PREFIX", str, OWN,
           "where to create the test's own prefix (default: where you may write)"),
)  # fmt: skip


def run(client: Client, command: RunSubcommand) -> int:
    """Import the diagnostic's module, and run it."""
    module = import_module(f"anchor.cli.diagnostics.{command.subcommand}")
    exit_code: int = module.run(client, command)
    return exit_code


def _check_separator(line: CommandLine) -> Iterator[str]:
    separator = line.flags.options.get("separator")
    if separator is not None and not separator.value:
        yield "--separator: is empty; give at least one character, such as / or :"


SUBCOMMANDS = {
    "du": Subcommand(
        run, (0, 1),
        "Prints the keys and bytes of each sub-prefix, largest first, then the largest keys, and "
        "what the history, the Raft log and snapshots take on the node. It counts only the keys "
        "that you may read. The default --timeout is 60s (see 'help diagnostics').",
        options=DU_OPTIONS, check=_check_separator, is_read=True, has_prefix=True,
        timeout_ms=60_000,  # it takes a few seconds per million keys
    ),
    "top": Subcommand(
        run, (0, 1),
        "Ranks them across all members, and lists the watchers that are behind. On a terminal it "
        "shows the last 10 seconds and refreshes until you press q; otherwise it prints the last "
        "minute. PREFIX narrows the keys, prefixes and watchers (see 'help diagnostics').",
        options=TOP_OPTIONS,
    ),
    "slow": Subcommand(
        run, (0, 0),
        "Lists the last requests of all members that took longer than the nodes' "
        "--slow-threshold, with the time split into queueing, replication, disk, apply and "
        "sending (see 'help diagnostics').",
        options=SLOW_OPTIONS,
    ),
    "doctor": Subcommand(
        run, (0, 0),
        "Checks the quorum, lag, disks, network, clocks, settings, versions, TLS and backups of "
        "all members, and prints a command for each warning or failure. It changes nothing and "
        "needs no leader. Exits with 1 if a check fails or no node responds. The bundle is a "
        ".tar.gz file with the findings and each member's status, settings, metrics and events. "
        "The default --timeout is 20s (see 'help diagnostics').",
        options=DOCTOR_OPTIONS,
        timeout_ms=20_000,  # it may wait twice for a slow member
    ),
    "bench": Subcommand(
        run, (0, 0),
        "Writes and then reads keys below a new, random prefix, and prints the throughput, "
        "percentiles and a latency histogram of each. The keys are deleted afterwards, also if "
        "bench is killed. The writes stay in the history, so their number is limited. Exits with 1 "
        "if a request failed (see 'help diagnostics').",
        options=BENCH_OPTIONS, switches=(DRY_RUN_SWITCH,), is_read=True,
    ),
}  # fmt: skip
