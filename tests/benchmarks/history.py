"""``python -m tests.benchmarks.history``: the log and the diff with a million changes retained.

One node imports the changes. Among them are those of ``app/``, which has 20 keys and 200 changes
and deletions, and those of ``hot``, which has one in a hundred. At the end a lease with a tenth as
many keys is revoked. The last column is the longest wait of another client during the query.
"""

import argparse
import json
import statistics
import tempfile
import threading
import time
from pathlib import Path

from tests.cluster.processes import running_cluster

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


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--changes", type=int, default=1_000_000)
    parser.add_argument("--batch", type=int, default=10_000, help="changes per import request")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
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


if __name__ == "__main__":
    main()
