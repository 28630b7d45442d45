"""``python -m tests.benchmarks.history``: the log and the diff with a million changes retained.

One node imports the changes. Among them are those of ``app/``, which has 20 keys and 200 changes
and deletions, and those of ``hot``, which has one in a hundred. At the end a lease with a tenth as
many keys is revoked. The last column is the longest wait of another client during the query.

With ``--locks N``, one setting changes, and then N expiring keys with unique names are created and
deleted, with one change in each log entry. The table has the node's CPU time for some commands.
Each runs on a restarted node, so that it finds nothing cached.
"""

import argparse
import json
import random
import statistics
import subprocess
import tempfile
import threading
import time
from contextlib import closing
from itertools import islice
from pathlib import Path

from anchor import fsm
from anchor.fsm.attribution import encode_author
from anchor.raft.entry import Entry, EntryKind
from anchor.storage import DataDirectory
from tests.benchmarks.load_meter import cpu_nanoseconds
from tests.support.cluster.processes import Cluster, command, running_cluster

VALUE = "v" * 100
NDJSON = {"Content-Type": "application/x-ndjson"}


def call(node, method, target, body=None, headers=None):
    status, _, content = node.request(method, target, body, headers, timeout=600)
    assert status in {200, 201}, content
    return content


def change(number, count):
    app_every = count // 200
    if number % app_every == 1:
        key = f"app/{number // app_every % 20}"
        return (
            {"delete": key} if number // app_every % 7 == 6 else {"key": key, "value": str(number)}
        )
    if number % 100 == 0:
        return {"key": "hot", "value": str(number)}
    key = f"other/{number * 7919 % (count // 5)}"
    return {"delete": key} if number % 23 == 0 else {"key": key, "value": f"{number}{VALUE}"}


def load(node, documents, batch):
    for start in range(0, len(documents), batch):
        lines = "\n".join(map(json.dumps, documents[start : start + batch]))
        call(node, "POST", "/kv", lines.encode(), NDJSON)


def read(node, target, *, all_pages):
    """Return the number of items, and the seconds that they took."""
    began, count, after = time.perf_counter(), 0, ""
    while after is not None:
        page = json.loads(call(node, "GET", f"{target}&after={after}"))
        count += len(page.get("changes", page.get("differences")))
        after = page["next"] if all_pages or not count else None
    return count, time.perf_counter() - began


def longest_wait(node, target, *, all_pages):
    reader = threading.Thread(target=read, args=(node, target), kwargs={"all_pages": all_pages})
    reader.start()
    waits = [0.0]
    while reader.is_alive():
        began = time.perf_counter()
        call(node, "GET", "/kv/hot")
        waits.append(time.perf_counter() - began)
        reader.join(0.005)
    return max(waits)


def measure_changes(options):
    count = options.changes
    with (
        tempfile.TemporaryDirectory() as name,
        running_cluster(Path(name), 1, "--history-bytes=1GiB") as cluster,
    ):
        node = cluster.leader()
        load(node, [change(number, count) for number in range(count)], options.batch)
        session = json.loads(call(node, "POST", "/sessions", b'{"ttl_seconds":600}'))["session"]
        leased = [
            {"key": f"lease/{n}", "value": "", "session": session} for n in range(count // 10)
        ]
        load(node, leased, 10_000)
        call(node, "DELETE", f"/sessions/{session}")
        call(node, "GET", "/kv?prefix=none", None, {"Accept": NDJSON["Content-Type"]})  # the purge
        now = json.loads(call(node, "GET", "/revision"))
        assert now["oldest_revision"] == 1
        end, middle = now["revision"], count // 2
        print(f"{'query':62} {'items':>7} {'first ms':>9} {'median ms':>9} {'wait ms':>8}")
        for target, all_pages in (
            ("/history?key=app/3&values=true", True),
            ("/history?prefix=app/&since=1h", True),
            ("/history?prefix=app/&values=true", True),
            ("/history?key=never", True),
            (f"/diff?prefix=app/&from={middle}", True),
            (f"/diff?key=hot&from={middle}", True),
            ("/history?key=hot&order=desc&limit=20", False),
            ("/history?key=hot", False),
            ("/history?key=hot", True),
            (f"/history?since={middle}&until={middle + 10}&values=true", True),
            (f"/diff?from={middle}&to={middle + 10}", True),
            ("/history?prefix=other/&values=true", False),
            (f"/diff?prefix=other/&from={middle}", False),
            (f"/history?since={end - 1}&values=true", False),
        ):
            runs = [read(node, target, all_pages=all_pages) for _ in range(options.runs)]
            first_ms = 1000 * runs[0][1]
            median_ms = 1000 * statistics.median(seconds for _, seconds in runs)
            wait_ms = 1000 * longest_wait(node, target, all_pages=all_pages)
            label = target if all_pages else f"{target} (one page)"
            print(
                f"{label:62} {runs[0][0]:7} {first_ms:9.1f} {median_ms:9.1f} {wait_ms:8.1f}",
                flush=True,
            )


def lock_writes(count):
    rng = random.Random(0)
    for _ in range(count):
        key = b"locks/job/%016x" % rng.getrandbits(64)
        yield fsm.Write(key, b"holder", lifetime=fsm.Lifetime(60_000))
        yield fsm.Write(key, None)


def apply_offline(node, writes):
    """Give each write a log entry in the directory of a stopped node, which saves the syncs."""
    author = encode_author("127.0.0.1")
    with closing(DataDirectory.open(node.directory, node.node_id)) as directory:
        log, machine = directory.log, fsm.StateMachine(directory.state, entries_per_write=100)
        term = log.term(log.last_index())
        while batch := [*islice(writes, 100)]:
            suffix = fsm.clock_suffix(machine.clock_ms + 1) + fsm.wall_suffix(time.time())
            payloads = (fsm.encode_batch(0, 0, [fsm.encode_command(w)], author) for w in batch)
            numbered = enumerate(payloads, log.last_index() + 1)
            log.append([Entry(at, term, EntryKind.COMMAND, each + suffix) for at, each in numbered])
            while machine.applied_index < log.last_index():
                machine.apply(log.entries(machine.applied_index + 1, log.last_index(), 1 << 20))
        machine.flush()
        log.sync()
        log.record_snapshot(directory.create_snapshot().metadata)
        log.drop_prefix(machine.applied_index)
        log.sync()
        log.reclaim()


def measure_command(node, arguments):
    """Print the node's CPU time and added memory, and the longest wait of another client."""
    cpu_before, memory_before, waits = cpu_nanoseconds(node), node.memory_bytes(), [0.0]
    line = [*command(), *arguments.split(), "--endpoints", node.url]
    with subprocess.Popen(line, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            began = time.perf_counter()
            call(node, "GET", "/kv/app/setting")
            waits.append(time.perf_counter() - began)
            time.sleep(0.1)
    cpu_seconds = (cpu_nanoseconds(node) - cpu_before) / 1e9
    added_mib = (node.memory_bytes() - memory_before) / 2**20
    figures = f"{cpu_seconds:7.2f} {added_mib:7.0f} {1000 * max(waits):8.1f} {process.returncode:5}"
    print(f"{arguments:40} {figures}", flush=True)


def measure_locks(options):
    with (
        tempfile.TemporaryDirectory() as name,
        Cluster(options.directory or Path(name), 1, "--history=90d") as cluster,
    ):
        (node,) = cluster.nodes
        if not node.directory.exists():
            cluster.start()
            for value in (b"old", b"new"):  # at revisions 2 and 3
                call(node, "PUT", "/kv/app/setting", value)
            node.stop()
            apply_offline(node, lock_writes(options.locks))
        middle = 4 + options.locks // 2 * 2  # while a lock is held
        print(f"{'command':40} {'CPU s':>7} {'MiB':>7} {'wait ms':>8} {'exit':>5}")
        for arguments in options.command or (
            "log --no-expiring --limit 5",
            "revert --all --to 2 --dry-run",
            "diff --from 2",
            "ls --at 2",
            "ls app/ --at 2",
            f"diff --from {middle}",
            f"ls --at {middle}",
            "export --at 2",
            "log --limit 5",
        ):
            node.start()
            cluster.wait_until_healthy()
            measure_command(node, arguments)
            node.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--changes", type=int, default=1_000_000)
    parser.add_argument("--batch", type=int, default=10_000, help="changes per import request")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--locks", type=int, help="measure commands after this many locks")
    parser.add_argument("--directory", type=Path, help="keep the locks' data here, or reuse it")
    parser.add_argument("--command", action="append", help="a command to measure after the locks")
    options = parser.parse_args()
    (measure_locks if options.locks else measure_changes)(options)


if __name__ == "__main__":
    main()
