"""Offers anchor and etcd multiples of their capacity, with clients that give up after 1 s.

The three members share one core, and the clients have another. This needs root.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
from pathlib import Path

from tests.benchmarks import page
from tests.benchmarks.comparison.clusters import Anchor, Etcd, running
from tests.benchmarks.comparison.results import ETCD, Row, number
from tests.benchmarks.publishing import saved
from tests.benchmarks.publishing.overload import PLOTTED_API, TABULATED_LOAD
from tests.support.kubernetes.network import BRIDGE
from tests.support.programs.golang import build_program
from tests.support.released.versions import sources_of

APIS = {"grpc": "gRPC", "json": "JSON", "http": "HTTP"}
KINDS = {"put": "Puts", "txn": "Transactions", "range": "Ranges"}
ROWS = [f"{api}-{kind}" for api in APIS for kind in KINDS]
PLOTTED_LOADS = 0.5, 1, 2, TABULATED_LOAD
CAPACITY_SECONDS = 4
LIGHT_ADDRESS = "10.244.255.254"
MEMBER_CORE, CLIENT_CORE = min(os.sched_getaffinity(0)), max(os.sched_getaffinity(0))


def generate(command):
    """Run the load generator, and return its figures."""
    return json.loads(subprocess.check_output(command, env=os.environ | {"GOGC": "400"}))


def offer(command, rate):
    """Offer a rate. The other clients have their own process, which the heavy one cannot delay."""
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen([*command, f"-light-source={LIGHT_ADDRESS}"], **pipes) as bystanders:
        bystanders.stdout.readline()
        return generate([*command, f"-rate={rate}"]) | json.loads(bystanders.communicate()[0])


def measure(program, store, row, options):
    """Yield the figures of each load, from one new cluster."""
    api, kind = row.split("-")
    loads = options.loads or (PLOTTED_LOADS if api == PLOTTED_API else [TABULATED_LOAD])
    os.sched_setaffinity(0, {MEMBER_CORE})
    with running([store]) as [cluster]:
        os.sched_setaffinity(0, {CLIENT_CORE})
        subprocess.run(["ip", "address", "replace", LIGHT_ADDRESS, "dev", BRIDGE], check=True)
        Path("/proc/sys/net/ipv4/tcp_tw_reuse").write_text("1")  # of the private network
        endpoints = ",".join(cluster.endpoints())
        command = program, f"-endpoints={endpoints}", f"-api={api}", f"-kind={kind}"
        found = generate([*command, f"-duration={CAPACITY_SECONDS}s"])
        for load in loads:
            seconds = options.seconds if load >= TABULATED_LOAD else options.seconds / 4
            term, leader = cluster.term(), {"LEADER": str(cluster.leader_first()[0].main_pid())}
            with subprocess.Popen(["sh", "-c", options.hook], env=os.environ | leader):
                figures = offer([*command, f"-duration={seconds}s"], load * found["capacity"])
            figures |= {"load": load, **found, "elections": cluster.term() - term}
            print(row, store.name, *(f"{n}={number(v)}" for n, v in figures.items()), flush=True)
            yield figures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", default=ROWS, help=", ".join(ROWS))
    parser.add_argument("--seconds", type=float, default=15, help="of the highest load")
    parser.add_argument("--loads", type=float, nargs="+", help="multiples of the capacity")
    parser.add_argument("--hook", default="", help="a profiler's command, which gets $LEADER")
    other = parser.add_mutually_exclusive_group()
    other.add_argument("--alone", action="store_true", help="do not run etcd")
    other.add_argument("--against", metavar="COMMIT", help="run that commit instead of etcd")
    other.add_argument("--save", action="store_true", help="replace the published figures")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"there is no row called {min(unknown)}")
    program, stores = build_program(Path(__file__).parent / "fixed_rate"), [Anchor()]
    if options.against:
        stores.append(Anchor(options.against, sources_of(options.against)))
    elif not options.alone:
        stores.append(Etcd.newest())
    setup = options.save and saved.Setup.current(stores[1].version(), 1, options.seconds)
    for row in options.rows:
        api, kind = row.split("-")
        samples = {
            store.name: list(measure(program, store, row, options))
            for store in stores
            if (store.name, api) != (ETCD, "http")
        }
        if setup:
            saved.save("overload", [Row(row, f"{KINDS[kind]} over {APIS[api]}", 0, samples)], setup)
            page.write()


if __name__ == "__main__":
    main()
