"""``python -m tests.benchmarks.discovery``: thousands of registrations, and a graceful stop.

Processes with the Python client register the instances of one service on three nodes. In the row
``shared``, each process has one client and session. In the row ``separate``, each instance has its
own, as with one ``register`` command each. The cluster is idle, then its leader is killed, and then
the next leader is paused. Each phase lasts two TTLs, and fails the run if it adds a revision.

A stop runs from the SIGTERM of a ``register`` command until the file that ``sync`` renders from a
template lacks the instance. Set ``FILE_UNDER_TEST`` to measure a built ``anchor.pyz``; the
registering processes always use the client of the sources.
"""

import argparse
import logging
import multiprocessing
import os
import resource
import subprocess
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from statistics import median

from anchor.client import Client
from anchor.conventions.instances import PREFIX
from tests.soak.heavy.monitor import cpu_seconds_of
from tests.support.cluster.processes import RESPONSE_SECONDS, children_of, command, running_cluster
from tests.support.waiting import READY_SECONDS, eventually

ROWS = {"shared": 2000, "separate": 1000}  # the instances; 2,000 sessions saturate two cores
LARGE, SMALL = "large", "small"  # the names of the services
STOPPED = "stopped.internal:8080"
PAUSE_SECONDS = 0.5  # between a registration and its stop, so that they are not one burst
POLL_SECONDS = 0.002
MANY_INSTANCES = 25  # in one process
TEMPLATE = "{% for each in instances %}server {{ each.address }};\n{% endfor %}"


class RegistrationLostError(Exception):
    """An instance is missing, or its key has changed."""


def hold_registrations(endpoints, numbers, ttl, is_shared, pipe):
    """Register instances, report that on the pipe, and keep them until its other end is closed."""
    logging.disable(logging.WARNING)  # Each registration reports each failover.
    if len(numbers) >= MANY_INSTANCES:
        # They stand for other hosts, and their threads would leave the nodes no CPU time. At this
        # priority they miss their renewals unless the machine is otherwise idle.
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    with ExitStack() as stack:
        client = None
        for number in numbers:
            if client is None or not is_shared:
                client = stack.enter_context(Client(endpoints))
            address, meta = f"host{number}.internal:8080", {"zone": "abc"[number % 3]}
            registration = stack.enter_context(client.register(LARGE, address, meta=meta, ttl=ttl))
            registration.wait_registered(READY_SECONDS)
        pipe.send_bytes(b"")
        with suppress(EOFError):
            pipe.recv_bytes()


@contextmanager
def registered(endpoints, count, options, *, is_shared):
    context, pipes = multiprocessing.get_context("spawn"), []
    with ExitStack() as stack:
        for first in range(options.processes):
            numbers = range(first, count, options.processes)
            ours, theirs = map(stack.enter_context, context.Pipe())
            arguments = endpoints, numbers, options.ttl, is_shared, theirs
            process = context.Process(target=hold_registrations, args=arguments)
            process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
            theirs.close()
            pipes.append(ours)
        for pipe in pipes:
            pipe.recv_bytes()  # raises EOFError if the process has failed
        yield


@contextmanager
def holding(client, count):
    """Raise RegistrationLostError unless ``count`` instances exist, unchanged, during the block."""
    before = client.items(PREFIX, timeout=RESPONSE_SECONDS)
    if (found := len(list(before))) != count:
        raise RegistrationLostError(f"{found} of {count} instances are registered")
    yield
    log = client.log(since=before.revision, timeout=RESPONSE_SECONDS)
    if changes := Counter(change.type for change in log):
        raise RegistrationLostError(f"the history has new changes: {dict(changes)}")


def idle(cluster, seconds):
    leader = cluster.leader().process.pid
    process_ids = leader, *children_of(leader)
    before = sum(map(cpu_seconds_of, process_ids))
    time.sleep(seconds)
    share = (sum(map(cpu_seconds_of, process_ids)) - before) / seconds
    return f"the leader uses {share:.1%} of a core"


def failover(cluster, seconds, fault, repair):
    """Call ``fault`` on the leader, and ``repair`` when its successor has led for ``seconds``."""
    leader = cluster.leader()
    began = time.monotonic()
    getattr(leader, fault)()
    eventually("another node leads", lambda: cluster.find_leader(excluded=[leader]))
    elapsed = time.monotonic() - began
    time.sleep(seconds)
    getattr(leader, repair)()
    cluster.wait_until_healthy()
    return f"a new leader after {elapsed:.1f} s"


@contextmanager
def running(endpoints, *arguments):
    variables = {**os.environ, "ANCHOR_ENDPOINTS": endpoints}
    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen(
            [*command(), *arguments], env=variables, stdout=log, stderr=log
        ) as process,
    ):
        try:
            yield process
        except BaseException:
            log.seek(0)
            print(f"--- {arguments[0]}\n{log.read()}")
            raise
        finally:
            process.terminate()


def stop_seconds(endpoints, service, path):
    def is_listed():
        return path.exists() and STOPPED in path.read_text()

    with running(endpoints, "register", service, STOPPED) as process:
        eventually("the file has the instance", is_listed)
        time.sleep(PAUSE_SECONDS)
        began = time.perf_counter()
        process.terminate()
        eventually("the file lacks it", lambda: not is_listed(), poll_seconds=POLL_SECONDS)
        return time.perf_counter() - began


def stops(endpoints, service, directory, count):
    template, path = directory / "upstream.j2", directory / f"{service}.conf"
    template.write_text(TEMPLATE)
    flags = "--template", str(template), "--to", str(path)
    with running(endpoints, "sync", f"{PREFIX}{service}/", *flags, "--", "true"):
        seconds = [stop_seconds(endpoints, service, path) for _ in range(count)]
    return f"median {median(seconds):.3f} s, worst {max(seconds):.3f} s"


def measure(cluster, directory, options, row):
    """Yield the title and the result of each phase."""
    endpoints = ",".join(node.url for node in cluster.nodes)
    seconds, count = 2 * options.ttl, options.instances or ROWS[row]
    phases = {
        "idle": lambda: idle(cluster, seconds),
        "leader killed": lambda: failover(cluster, seconds, "kill", "start"),
        "leader paused": lambda: failover(cluster, seconds, "pause", "resume"),
    }
    is_shared = row == "shared"
    with Client(endpoints) as client, registered(endpoints, count, options, is_shared=is_shared):
        with holding(client, count):  # also covers the time between the phases
            for title, run in phases.items():
                with holding(client, count):
                    result = run()
                yield title, f"{result}; {count} instances held, no new revision"
        with client.register(SMALL, "a.internal:8080"), client.register(SMALL, "b.internal:8080"):
            yield "stop, 1 of 3", stops(endpoints, SMALL, directory, options.stops)
        yield f"stop, 1 of {count + 1}", stops(endpoints, LARGE, directory, options.stops)


def main(arguments=None):
    parser = argparse.ArgumentParser("python -m tests.benchmarks.discovery", description=__doc__)
    parser.add_argument("--only", choices=ROWS, help="skip the other row")
    parser.add_argument("--instances", type=int, help="in all (2000 shared, 1000 separate)")
    parser.add_argument("--processes", type=int, default=20, help="that register them (20)")
    parser.add_argument("--ttl", type=float, default=10, help="in seconds (10)")
    parser.add_argument("--stops", type=int, default=10, help="per service (10)")
    options = parser.parse_args(arguments)
    resource.setrlimit(resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE)[1:] * 2)
    for row in [options.only] if options.only else ROWS:
        with tempfile.TemporaryDirectory() as name, running_cluster(Path(name), 3) as cluster:
            for title, result in measure(cluster, Path(name), options, row):
                print(f"{row:10}{title:18}{result}", flush=True)


if __name__ == "__main__":
    main()
