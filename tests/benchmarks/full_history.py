"""``python -m tests.benchmarks.full_history``: a restart, reads, a backup and a join with 1 GiB.

The state machine of a stopped node applies one change for each log entry, until the history is
full. ``app/quiet`` changes only at the start and at the end. From revision 10,000 on, each round
takes and releases a lock with a unique name, changes ``app/busy``, and rewrites one of 1,000
objects. The table has the node's CPU time, and the most that it used while another client waited.
"""

import argparse
import json
import random
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from functools import partial
from itertools import count, islice
from pathlib import Path

from anchor import fsm
from anchor.storage import DataDirectory
from tests.benchmarks.history import apply_offline, call
from tests.benchmarks.load_meter import cpu_nanoseconds
from tests.support.cluster.processes import Cluster, NodeProcess, command, placements

ROUND_CHANGES = 4
TIMEOUT_SECONDS = 900


def writes(object_bytes):
    """Yield the changes without end."""
    rng = random.Random(0)
    for number in count():
        lock = b"locks/job/%016x" % rng.getrandbits(64)
        yield fsm.Write(lock, b"holder", lifetime=fsm.Lifetime(60_000))
        yield fsm.Write(lock, None)
        if number >= 5_000:
            yield fsm.Write(b"app/busy", b"%d" % number)
            value = rng.randbytes(object_bytes // 2).hex().encode()
            yield fsm.Write(b"objects/%03d" % rng.randrange(1000), value)


def history_bytes(node):
    with closing(DataDirectory.open(node.directory, node.node_id)) as directory:
        return fsm.StateMachine(directory.state).history_bytes()


def generate(cluster, size_bytes, object_bytes):
    """Fill the history of a new node to 99% of the size, so that the node compacts nothing."""
    (node,) = cluster.nodes
    cluster.start()
    call(node, "PUT", "/kv/app/quiet", b"first")  # at revision 2
    node.stop()
    changes = writes(object_bytes)
    while (missing_bytes := size_bytes - history_bytes(node)) > size_bytes // 100:
        rounds = 1 + missing_bytes // (2 * object_bytes + 2000)  # A round takes less than that.
        apply_offline(node, islice(changes, ROUND_CHANGES * rounds))
    apply_offline(node, iter([fsm.Write(b"app/quiet", b"last")]))


def run_command(node, arguments):
    line = [*command(), *arguments.split(), "--endpoints", node.url]
    result = subprocess.run(line, capture_output=True, text=True, check=False)
    assert result.returncode in {0, 3}, result.stderr  # 3: The key did not exist then.


def watch(node, query, watchers=1):
    """Open watches at successive early revisions, and wait for the first put of each."""
    with ExitStack() as stack:
        connections = []
        for number in range(watchers):
            connection = stack.enter_context(closing(node.connection(TIMEOUT_SECONDS)))
            connection.request("GET", f"/watch?{query}&since={2 + number}")
            connections.append(connection)
        for connection in connections:
            assert any(json.loads(line).get("type") == "put" for line in connection.getresponse())


def join(cluster):
    """Add a member, and wait until it is a voter with the same digest."""
    (first,) = cluster.nodes
    ((_, ports),) = placements(1, (), ())
    cluster.nodes.append(NodeProcess("new", ports, first.directory.parent / "new", [first.address]))
    cluster.nodes[-1].start()
    cluster.wait_until_healthy(TIMEOUT_SECONDS)
    cluster.wait_until_caught_up(TIMEOUT_SECONDS)


def measure(node, label, action):
    began_ns, wait_ns = cpu_nanoseconds(node), 0
    with ThreadPoolExecutor(1) as pool:
        task = pool.submit(action)
        while wait([task], 0.02).not_done:
            sent_ns = cpu_nanoseconds(node)
            call(node, "GET", "/kv/app/quiet")
            wait_ns = max(wait_ns, cpu_nanoseconds(node) - sent_ns)
        task.result()
    print_row(node, label, began_ns, f"{wait_ns / 1e6:.0f}")


def print_row(node, label, began_ns=0, wait_ms=""):
    cpu_seconds = (cpu_nanoseconds(node) - began_ns) / 1e9
    print(f"{label:48} {cpu_seconds:7.2f} {node.memory_bytes() >> 20:6} {wait_ms:>8}", flush=True)


def measure_all(cluster):
    (node,) = cluster.nodes
    node.start()
    cluster.wait_until_healthy()
    now = json.loads(call(node, "GET", "/revision"))
    assert now["oldest_revision"] == 1
    print(f"{now['revision']:,} revisions\n{'operation':48} {'CPU s':>7} {'MiB':>6} {'wait ms':>8}")
    node.kill_and_wait()
    node.start()
    cluster.wait_until_healthy()
    print_row(node, "start after kill -9")
    for revision in (2, now["revision"] // 2):
        for read in ("get app/busy", "get app/quiet", "ls app/", "export --prefix objects/"):
            arguments = f"{read} --at {revision}"
            measure(node, arguments, partial(run_command, node, arguments))
    measure(node, "watch of app/quiet from the start", partial(watch, node, "key=app/quiet"))
    measure(node, "200 such watches", partial(watch, node, "key=app/quiet", 200))
    measure(node, "watch of app/, until its first change", partial(watch, node, "prefix=app/"))
    save = f"snapshot save {node.directory.parent / 'backup'}"
    measure(node, "snapshot save", partial(run_command, node, save))
    measure(node, "join of a second member", partial(join, cluster))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="the size of the history")
    parser.add_argument("--object-bytes", type=int, default=2048, help="fewer give more changes")
    parser.add_argument("--directory", type=Path, help="keep the data here, or reuse it")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), 1) as cluster:
        (node,) = cluster.nodes
        if options.directory and options.directory.exists():
            shutil.copytree(options.directory, node.directory)
        else:
            generate(cluster, options.mib << 20, options.object_bytes)
            if options.directory:
                shutil.copytree(node.directory, options.directory)
        measure_all(cluster)


if __name__ == "__main__":
    main()
