"""``python -m tests.benchmarks.du``: the time, longest stall and memory of ``GET /du``.

One node imports keys with values of 100 bytes. The last row is the CPU time that the node spends
on a scan whose client leaves at once.
"""

import argparse
import json
import re
import tempfile
import time
from pathlib import Path

from anchor.node.monitoring.stalls import WINDOW_SECONDS
from tests.benchmarks.history import VALUE, call, load
from tests.support.cluster.processes import running_cluster

QUERIES = {
    "100 sub-prefixes": "prefix=/registry/",
    "a sub-prefix per key": "prefix=/registry/&separator=:",
    "no sub-prefixes": "prefix=/registry/&separator=none&limit=1000",
}


def cpu_seconds(node):
    return int(Path(f"/proc/{node._pids()[1]}/schedstat").read_text().split()[0]) / 1e9


def longest_stall_ms(node):
    metrics = call(node, "GET", "/metrics").decode()
    return 1000 * float(re.search(r'stall_max_seconds\{\w+="cpu"\} (\S+)', metrics)[1])


def scan_seconds(node, query, count):
    began = time.perf_counter()
    assert json.loads(call(node, "GET", f"/du?{query}"))["keys"] == count
    return time.perf_counter() - began


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    count = parser.parse_args().keys
    with tempfile.TemporaryDirectory() as name, running_cluster(Path(name), 1) as cluster:
        node = cluster.leader()
        keys = (f"/registry/kind{n * 100 // count:02}/object{n:08}:spec" for n in range(count))
        load(node, [{"key": key, "value": VALUE} for key in keys], 10_000)
        node.stop()  # The stalls and the memory of the import do not count.
        node.start()
        cluster.wait_until_healthy(120)
        time.sleep(WINDOW_SECONDS + 3)  # The stalls of the start leave the metric.
        print(f"{'idle':22}longest stall {longest_stall_ms(node):.0f} ms")
        for label, query in QUERIES.items():
            memory = node.memory_bytes()
            seconds = sorted(scan_seconds(node, query, count) for _ in range(3))
            print(
                f"{label:22}{seconds[0]:.2f} to {seconds[-1]:.2f} s,"
                f" memory {(node.memory_bytes() - memory) / (1 << 20):+.1f} MiB,"
                f" longest stall so far {longest_stall_ms(node):.0f} ms"
            )
        cpu, connection = cpu_seconds(node), node.connection(10)
        connection.request("GET", "/du")
        connection.close()
        time.sleep(5)
        print(f"{'abandoned':22}CPU {cpu_seconds(node) - cpu:.2f} s")


if __name__ == "__main__":
    main()
