"""``python -m tests.benchmarks``: compare anchor with etcd, with etcd's Go client on both.

Each member runs in its own network namespace, which needs root. After a warm-up, runs alternate
between the stores. Every response is checked, and the medians are printed: the rate, the CPU time
per request of all three members and of the client, and the latencies. Writes overwrite keys that
were written twice before, and also report the mean kilobytes that the members write per request.
Use a quiet machine. The data is stored below TMPDIR, which should be on a real disk. Set
FILE_UNDER_TEST to measure a built file.

Without a NAME, all workloads are measured. These names select the other sections:

  apiserver  CPU time per object that a real kube-apiserver creates
  failover   the longest gap in writes when the leader is killed, unplugged or frozen
  clients    puts, locks and watches of anchor's own clients during a failover
  distance   latency on the leader and on a follower, with members 2, 10 and 60 ms apart
  disks      writes and their flushes on emulated disks with 1 ms per write, on ext4 and XFS
  production puts and gets with TLS, a restricted user and anchor's continuous backup
  growth     anchor's pages, counts and gets with 20,000, 200,000 and 2 million keys
  footprint  memory and restart time with a million small keys, and an idle member

For HTTP and TLS, see tests.benchmarks.http_api.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from tests.benchmarks import page
from tests.benchmarks.comparison import client
from tests.benchmarks.comparison.apiserver import apiserver, fetch_programs
from tests.benchmarks.comparison.clusters import Anchor, Etcd, Store
from tests.benchmarks.comparison.deployments import disks, production
from tests.benchmarks.comparison.disks import FILE_SYSTEMS, fetch_mkfs
from tests.benchmarks.comparison.distance import CASES, distance
from tests.benchmarks.comparison.failover import clients, failover
from tests.benchmarks.comparison.results import Row
from tests.benchmarks.comparison.runs import Plan, compare
from tests.benchmarks.comparison.scale import footprint, growth
from tests.benchmarks.comparison.workloads import ROWS, draw
from tests.benchmarks.publishing import saved, tables
from tests.support.programs.debian import NotFoundError
from tests.support.released.versions import NoHistoryError, sources_of

SECTIONS = {
    each.__name__: each
    for each in (apiserver, failover, clients, distance, disks, production, growth, footprint)
}
MIN_SAVED_SECONDS = 2.0  # for the workloads
OWN_DEFAULTS = {  # of a section that is measured alone
    "distance": {"runs": 3, "seconds": 1.0},  # latency varies less than a rate
    "disks": {"seconds": 2.0},  # the disks keep in memory all that is written
    "production": {"seconds": 3.0},
}
SIZES = {
    "clients": "requests in flight",
    "value_bytes": "the size of the values that a workload writes",
    "stored_bytes": "the size of the values that are loaded before it",
    "keys": "the number of keys; for growth, the largest number",
    "page_keys": "the limit of a page",
    "watchers": "the watchers of the row `watch`",
    "listers": "the clients that list in the row `mixed`",
    "changes": "puts per second to the keys of a page or list",
    "connections": "the connections that the clients share",
}


def main() -> int:
    """Measure the requested sections. Return 1 if the limit is exceeded."""
    arguments = parse()
    stores = stores_of(arguments)
    etcd = next((store.version() for store in stores if isinstance(store, Etcd)), None)
    fetch(arguments)
    plan = Plan(
        stores,
        arguments.runs,
        arguments.seconds,
        arguments.sizes,
        arguments.hook,
        file_system=arguments.disk,
    )
    setup = saved.Setup.current(etcd, plan.runs, plan.seconds)
    print(f"anchor at {setup.commit}" + (f", etcd {etcd}" if etcd else ""))
    measured = []
    for name, section in sections_of(arguments).items():
        rows = []
        for row in section(plan):
            print(row, flush=True)
            rows.append(row)
            if arguments.save and name == "workloads":  # so that a later failure loses no row
                saved.save(name, [row], setup)
        if name == "workloads" and len(rows) > 1 and len(stores) > 1:
            for group, mean in tables.means(rows).items():
                print(f"geometric mean of the {group}: {mean:.2f}")
        if name == "distance" and len(stores) > 1:
            print(tables.latencies(rows))
        if arguments.save:
            saved.save(name, rows, setup)
            page.write()
        measured += rows
    if arguments.json:
        arguments.json.write_text(json.dumps([row._asdict() for row in measured], indent=1) + "\n")
    over_limit = [
        f"OVER THE LIMIT: {row.name}: {row.paired_ratio('cpu_us') - 1:+.1%} CPU time\n"
        for row in measured
        if arguments.limit is not None
        and row.has_ratio("cpu_us")
        and row.paired_ratio("cpu_us") > 1 + arguments.limit / 100
    ]
    print(*over_limit, sep="", end="")
    return 1 if over_limit else 0


def fetch(arguments: argparse.Namespace) -> None:
    """Fetch the programs that the sections need, while this process still has a network."""
    client.program()
    if "apiserver" in arguments.names:
        fetch_programs()
    if "disks" in arguments.names or arguments.disk:
        fetch_mkfs()


def parse() -> argparse.Namespace:
    """Parse the command line. ``sizes`` is set to the workload fields that it overrides."""
    parser = argparse.ArgumentParser(
        "python -m tests.benchmarks",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help=f"a section, or a workload: {', '.join(ROWS)}")
    add("--runs", type=int, default=5, help="per row and store (5; distance alone: 3)")
    add(
        "--seconds",
        type=float,
        default=5.0,
        help="per run (5; alone, distance 1, disks 2, production 3)",
    )
    add("--round-trips", type=int, nargs="+", metavar="MS", help="of distance (2 10 60)")
    add("--rows", nargs="+", choices=CASES, metavar="ROW", help="of distance: %(choices)s")
    add(
        "--disk", choices=FILE_SYSTEMS, help="run workloads on emulated disks with this file system"
    )
    add("--seed", type=int, help="measure workloads whose sizes and clients are drawn from this")
    other = parser.add_mutually_exclusive_group().add_argument
    other("--etcd", type=Path, metavar="PROGRAM", help="instead of the etcd of Debian unstable")
    other("--without-etcd", action="store_true", help="measure only anchor")
    other("--against", metavar="COMMIT", help="compare with this version of anchor, not etcd")
    other(
        "--backup-continuous",
        action="store_true",
        help="compare anchor with and without continuous backup to a directory",
    )
    add("--limit", type=float, metavar="PERCENT", help="fail if CPU time rose more; with --against")
    add("--node-flag", action="append", default=[], metavar="FLAG", help="pass this to anchor")
    add(
        "--hook",
        metavar="COMMAND",
        help="start this shell command, such as a profiler, with each run of anchor and wait for "
        "it; $LEADER and $FOLLOWER are process IDs, and $ENDPOINTS lists the members",
    )
    add("--json", type=Path, metavar="FILE", help="write every run to this file")
    add("--save", action="store_true", help="update the manual and the README with the results")
    for size, meaning in SIZES.items():
        add(f"--{size.replace('_', '-')}", type=int, metavar="N", help=meaning)
    if len(names := parser.parse_intermixed_args().names) == 1:
        parser.set_defaults(**OWN_DEFAULTS.get(names[0], {}))
    arguments = parser.parse_intermixed_args()
    arguments.names = list(
        dict.fromkeys(arguments.names or (ROWS if arguments.seed is None else ()))
    )
    given = vars(arguments)
    arguments.sizes = {size: given[size] for size in SIZES if given[size] is not None}
    if problem := problem_with(arguments) or problem_with_sections(arguments):
        parser.error(problem)
    return arguments


def problem_with(arguments: argparse.Namespace) -> str | None:
    """Return what is wrong with the arguments, if anything."""
    names = set(arguments.names)
    if unknown := names - ROWS.keys() - SECTIONS.keys():
        return f"there is no {min(unknown)!r}; choose from {', '.join([*ROWS, *SECTIONS])}"
    for name in ("runs", "seconds", *arguments.sizes):
        if (value := getattr(arguments, name)) <= 0:
            return f"--{name.replace('_', '-')} must be positive, not {value}"
    if arguments.limit is not None and not arguments.against:
        return "--limit is for a comparison with another version: give --against too"
    is_published = names <= {*ROWS, *page.TABLES} and arguments.seed is None
    changes = (
        vars(arguments)[name] for name in ("sizes", "without_etcd", "against", "node_flag", "hook")
    )
    if arguments.save and (any(changes) or arguments.backup_continuous or not is_published):
        return (
            "--save is only for the standard workloads, failover, clients, distance, disks, "
            "production and footprint"
        )
    is_short = arguments.seconds < MIN_SAVED_SECONDS and names & ROWS.keys()
    if arguments.save and (is_short or arguments.runs < saved.MIN_RUNS):
        return (
            f"--save needs at least {saved.MIN_RUNS} runs, and for the workloads at least "
            f"{MIN_SAVED_SECONDS:g} s per run"
        )
    return None


def problem_with_sections(arguments: argparse.Namespace) -> str | None:
    """Return what is wrong with the options that only some sections take, if anything."""
    sections, deployments = SECTIONS.keys() & arguments.names, {"disks", "production"}
    if arguments.disk and (arguments.save or sections - deployments):
        return "--disk is for workloads and the sections disks and production, without --save"
    if arguments.backup_continuous and "production" in arguments.names:
        return "the section production always has continuous backup: omit --backup-continuous"
    is_partial = arguments.round_trips or arguments.rows
    if is_partial and (arguments.save or "distance" not in arguments.names):
        return "--round-trips and --rows are for the section distance, without --save"
    if arguments.round_trips and (shortest := min(arguments.round_trips)) <= 0:
        return f"--round-trips must be positive, not {shortest}"
    return None


def sections_of(arguments: argparse.Namespace) -> dict[str, Callable[[Plan], Iterator[Row]]]:
    """Return the function that measures each requested section."""
    sections = {name: SECTIONS[name] for name in arguments.names if name in SECTIONS}
    if "distance" in sections:
        sections["distance"] = partial(
            distance, round_trips_ms=arguments.round_trips, names=arguments.rows
        )
    if workloads := [name for name in arguments.names if name in ROWS]:
        sections = {"workloads": partial(compare, names=workloads), **sections}
    if arguments.seed is not None:
        drawn = draw(arguments.seed)
        sections["drawn"] = partial(compare, names=list(drawn), rows_by_name=drawn)
    return sections


def stores_of(arguments: argparse.Namespace) -> list[Store]:
    """Return anchor and the store to compare it with, if there is one."""
    ours = Anchor(flags=arguments.node_flag)
    if arguments.against:
        return [ours, Anchor(arguments.against, sources_of(arguments.against), ours.flags)]
    if arguments.backup_continuous:
        return [ours._replace(has_archive=True), ours._replace(name="no backup")]
    if arguments.without_etcd:
        return [ours]
    return [ours, Etcd(arguments.etcd.resolve()) if arguments.etcd else Etcd.newest()]


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the members are stopped
    try:
        sys.exit(main())
    except (client.LoadError, NoHistoryError, NotFoundError) as error:
        sys.exit(str(error))
