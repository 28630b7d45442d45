"""Measures idle hosts, each with its own client and one key on a lease, on anchor and etcd.

The members share one core, and the hosts have another. This needs root.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import resource
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

from anchor.conventions.instances import PREFIX
from tests.benchmarks.comparison.clusters import Anchor, Etcd, cpu_seconds, running
from tests.benchmarks.comparison.secure import SecureAnchor
from tests.benchmarks.discovery import registered
from tests.benchmarks.overload.__main__ import CLIENT_CORE, MEMBER_CORE
from tests.support.programs.golang import build_program
from tests.support.released.versions import sources_of
from tests.support.waiting import eventually

STARTS_PER_SECOND = 300  # at most
MAX_WAIT_SECONDS = 300
POLL_SECONDS = 0.5


class HostsAnchor(SecureAnchor):
    """anchor with a token that may access only the hosts' keys."""

    prefix = PREFIX


class LeaseHolders:
    """The running Go program."""

    def __init__(self, process, count):
        self._process, self._count = process, count

    def _query(self, line=""):
        print(line, file=self._process.stdin, flush=True)
        return [*map(int, self._process.stdout.readline().split())]

    def renewing(self):
        """Return how many hosts have renewed their lease since the last wait began."""
        return self._query()[0]

    def losses(self):
        """Return how often a host has given its lease up."""
        return self._query()[1]

    def wait_for_renewals(self):
        """Wait until every host has renewed a lease that holds its key."""
        self._query("mark")
        eventually(
            "all hosts renew",
            lambda: self.renewing() == self._count,
            MAX_WAIT_SECONDS,
            POLL_SECONDS,
        )


@contextmanager
def lease_holders(program, cluster, options):
    endpoints = [learner.endpoint for learner in cluster.learners] or cluster.endpoints()
    variables = {"GOGC": "400"}
    flags = {
        "hosts": options.hosts,
        "ttl": options.ttl,
        "ramp": f"{options.hosts / STARTS_PER_SECOND}s",
    }
    if options.secure:
        variables["ANCHOR_TOKEN"] = cluster.login.password
        flags |= {"ca": cluster.login.ca, "user": cluster.login.user}
    flags["endpoints"] = ",".join(endpoints)
    arguments = [program, *(f"-{name}={value}" for name, value in flags.items())]
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen(arguments, env=os.environ | variables, text=True, **pipes) as process:
        holders = LeaseHolders(process, options.hosts)
        holders.wait_for_renewals()
        yield holders


@contextmanager
def on_member_core():
    os.sched_setaffinity(0, {MEMBER_CORE})
    yield
    os.sched_setaffinity(0, {CLIENT_CORE})


def keys_and_revision(member):
    """Return the number of keys and the revision. Each loss of a key adds a revision."""
    zero = base64.b64encode(b"\0").decode()
    body = json.dumps({"key": zero, "range_end": zero, "count_only": True})
    response = eventually("it responds", lambda: member.call("kv/range", body))
    return int(response.get("count", 0)), int(response["header"]["revision"])


def idle(cluster, _holders, options):
    members = [*cluster.leader_first(), *cluster.learners]

    def counters():
        index = int(members[0].call("maintenance/status")["raftIndex"])
        cpu = (sum(map(cpu_seconds, member.pids())) for member in members)
        return time.monotonic(), cluster.written_bytes(), index, *cpu

    before = counters()
    time.sleep(options.seconds)
    seconds, *used = (new - old for new, old in zip(counters(), before, strict=True))
    written, entries, *shares = (each / seconds for each in used)
    by_member = ", ".join(f"{share:.1%}" for share in shares)
    return (
        f"{sum(shares):.1%} of the core (leader, followers and learners: {by_member}), "
        f"{written / 1000:.0f} KB/s on the voters, {entries:.0f} entries/s"
    )


def kill(cluster, _holders, options):
    leader, survivor, _ = cluster.leader_first()
    term, (_, before) = cluster.term(), keys_and_revision(survivor)
    leader.kill()
    time.sleep(1.5 * options.ttl)
    keys, revision = keys_and_revision(survivor)
    return f"{keys} keys, {revision - before} new revisions, {cluster.term() - term} new terms"


def restart(cluster, holders, options):
    for member in cluster.members:
        member.kill()
    time.sleep(options.outage)
    began = time.monotonic()
    with on_member_core():
        for member in cluster.members:
            member.start()
    if holders:
        try:
            holders.wait_for_renewals()
        except AssertionError:
            return f"only {holders.renewing()} hosts renew after {MAX_WAIT_SECONDS} s"
    else:  # Until the old sessions have expired, a key does not show that its host is back.
        keys_and_revision(cluster.members[0])
        time.sleep(1.5 * options.ttl)
    eventually(
        "all keys exist",
        lambda: keys_and_revision(cluster.members[0])[0] >= options.hosts,
        MAX_WAIT_SECONDS,
        POLL_SECONDS,
    )
    return f"all are registered within {time.monotonic() - began:.1f} s, in term {cluster.term()}"


def expire(cluster):
    """Wait for the keys of the hosts, which have all died, to disappear."""
    leader, began, slowest, keys = cluster.leader_first()[0], time.monotonic(), 0.0, 1
    while keys and (sent := time.monotonic()) < began + MAX_WAIT_SECONDS:
        keys, _ = keys_and_revision(leader)
        slowest = max(slowest, time.monotonic() - sent)
        time.sleep(POLL_SECONDS / 10)
    seconds = time.monotonic() - began
    return (
        f"{keys} keys after {seconds:.1f} s, slowest read {slowest:.2f} s, in term {cluster.term()}"
    )


PHASES = {"idle": idle, "kill": kill, "restart": restart}


def measure(program, store, options):
    os.sched_setaffinity(0, {MEMBER_CORE})
    with running([store]) as [cluster], cluster.with_learners(options.learners):
        os.sched_setaffinity(0, {CLIENT_CORE})
        if options.register and isinstance(store, Anchor):
            endpoints = ",".join(cluster.endpoints())
            hosts = registered(endpoints, options.hosts, options, is_shared=False)
        else:
            hosts = lease_holders(program, cluster, options)
        with hosts as holders:
            time.sleep(options.ttl * (0.4 if holders else 0.7))  # for the first renewals
            for phase in filter(options.phases.__contains__, PHASES):
                variables = {"LEADER": str(cluster.leader_first()[0].main_pid()), "PHASE": phase}
                with subprocess.Popen(["sh", "-c", options.hook], env=os.environ | variables):
                    result = PHASES[phase](cluster, holders, options)
                losses = f"; {holders.losses()} leases lost so far" if holders else ""
                print(f"{store.name:10}{phase:9}{result}{losses}", flush=True)
        if "expire" in options.phases:
            print(f"{store.name:10}{'expire':9}{expire(cluster)}", flush=True)


def main():
    parser = argparse.ArgumentParser("python -m tests.benchmarks.hosts", description=__doc__)
    parser.add_argument("--phases", nargs="+", choices=[*PHASES, "expire"], default=["idle"])
    parser.add_argument("--hosts", type=int, default=1000, help="(1000)")
    parser.add_argument("--ttl", type=int, default=10, help="in seconds (10)")
    parser.add_argument("--seconds", type=float, default=14, help="of the idle phase (14)")
    parser.add_argument("--outage", type=float, default=0, help="seconds before the restart (0)")
    parser.add_argument("--processes", type=int, default=10, help="for --register (10)")
    parser.add_argument("--hook", default="", help="a profiler's command; gets $LEADER and $PHASE")
    client = parser.add_mutually_exclusive_group()
    client.add_argument("--register", action="store_true", help="use client.register on anchor")
    client.add_argument("--secure", action="store_true", help="use TLS and a token, without etcd")
    client.add_argument("--learners", type=int, default=0, help="serve the hosts, without etcd (0)")
    other = parser.add_mutually_exclusive_group()
    other.add_argument("--alone", action="store_true", help="do not run etcd")
    other.add_argument("--against", metavar="COMMIT", help="run that commit instead of etcd")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE)[1:] * 2)
    program = build_program(Path(__file__).parent / "lease_holders")
    anchor = HostsAnchor if options.secure else Anchor
    stores = [anchor()]
    if options.against:
        stores.append(anchor(options.against, sources_of(options.against)))
    elif not (options.alone or options.secure or options.learners):
        stores.append(Etcd.newest())
    for store in stores:
        measure(program, store, options)


if __name__ == "__main__":
    main()
