"""A program that waits for the lock ``l`` and prints its token. Any release's client can run it."""

import sys

from anchor.client import Client

if __name__ == "__main__":
    with Client(sys.argv[1], timeout=60) as client, client.lock("l", ttl=60) as lock:
        print(lock.token, flush=True)
