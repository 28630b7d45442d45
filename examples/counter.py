"""A shared counter: concurrent programs increment it, and no increment is lost or repeated.

    python examples/counter.py localhost:8001,localhost:8002 [KEY [TIMES]]

Run it in several terminals at once, and kill a node meanwhile. Each run adds TIMES (100).
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from anchor.client import Client, CommitUnknown, PreconditionFailed

THREADS = 4


def increment(client: Client, key: str) -> int:
    """Add one and return the new count, which no other caller gets.

    This is a compare-and-swap: the write fails if the key changed after the read. The client sends
    it in a session, so a retry after a lost response still counts once. Without the session, the
    retry would mistake its own first attempt for another client's write and count again.
    """
    while True:
        entry = client.entry(key)
        count = int(entry.value) if entry else 0
        try:
            client.put_if(key, str(count + 1), entry)
        except PreconditionFailed:
            continue  # another client won; read again
        return count + 1


def main(endpoints: str, key: str = "visits", times: str = "100") -> int:
    """Increment the counter from several threads and print the result."""
    with Client(endpoints) as client, ThreadPoolExecutor(THREADS) as pool:
        adding = [pool.submit(increment, client, key) for _ in range(int(times))]
        try:
            counts = [each.result() for each in adding]
        except CommitUnknown as error:  # no quorum before the deadline
            print(f"the outcome of an increment is unknown: {error}", file=sys.stderr)
            return 1
    print(f"{key}: added {len(counts)}, highest count {max(counts)}")
    return 0


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
