"""Watch a configuration that is stored in a key, and act on each change.

    python examples/watch_config.py localhost:8001,localhost:8002 KEY

Meanwhile, from another terminal: ./anchor.pyz put KEY '{"workers": 4}'

While the cluster is unreachable, the program keeps its last configuration. An outage must never
look like a deleted configuration.
"""

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from anchor.client import Client, ClientError, Entry


def changes(client: Client, key: str) -> Iterator[Entry | None]:
    """Yield the key's current entry, then its entry after each change (None if absent).

    No change is skipped, repeated or reordered, whichever nodes fail. The watch restarts only if
    the cluster is not up yet, or has compacted changes that the program missed during an outage.
    """
    while True:
        try:
            with client.watch(key, on_lost=report_outage) as watch:
                yield client.entry(key, revision=watch.revision)
                for change in watch:
                    yield change.entry
        except ClientError as error:
            report_outage(error)
            time.sleep(1)


def report_outage(error: ClientError) -> None:
    """Report why updates are interrupted."""
    print(f"keeping the current configuration: {error}", file=sys.stderr, flush=True)


def main(endpoints: str, key: str) -> None:
    """Print each configuration. An invalid one is ignored, so the last valid one stays."""
    with Client(endpoints) as client:
        for entry in changes(client, key):
            if entry is None:
                print("there is no configuration", flush=True)
                continue
            try:
                configuration = json.loads(entry.value)
            except ValueError as error:
                print(f"version {entry.version} is not valid JSON, ignored: {error}", flush=True)
            else:
                print(f"version {entry.version}: {configuration}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(0)
