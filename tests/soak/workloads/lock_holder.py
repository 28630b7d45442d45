"""A process that acquires locks with the real client. ``lock_holders.py`` starts it.

It sends each action on the fenced resource as one line to stdout, and reads from stdin whether to
continue.
"""

from __future__ import annotations

import itertools
import json
import random
import sys
import time

from anchor.client import Client, ClientError
from anchor.client.lock import Lock
from tests.soak.workloads.fenced_resource import Acquisition

TTL_SECONDS = 4.0
TIMEOUT_SECONDS = 4.0
HOLD_SECONDS = (0.0, 3.0)
WORK_SECONDS = (0.0, 0.05)  # also the delay between checking the lock and writing
PAUSE_SECONDS = (0.0, 0.5)
WAIT_CHOICES_SECONDS = (None, None, 0.0, 2.0)  # some waiters time out and leave the queue


def main(name: str, endpoints: str, *locks: str) -> None:
    """Acquire locks in a loop until the resource says to stop."""
    rng = random.Random(name)
    with Client(endpoints, timeout=TIMEOUT_SECONDS) as client:
        for number in itertools.count(1):
            acquisition = Acquisition(f"{name}/{number}", rng.choice(locks), 0, 0.0, 0.0)
            if not send("acquire", acquisition):
                return
            wait = rng.choice(WAIT_CHOICES_SECONDS)
            lock = client.lock(acquisition.lock, ttl=TTL_SECONDS, wait=wait, value=acquisition.name)
            try:
                with lock:
                    hold(lock, acquisition, rng)
            except ClientError as error:
                print(
                    f"{time.monotonic():.3f} {acquisition.name}: {error}",
                    file=sys.stderr,
                    flush=True,
                )
            time.sleep(rng.uniform(*PAUSE_SECONDS))


def hold(lock: Lock, acquisition: Acquisition, rng: random.Random) -> None:
    """Write to the resource for a short random time while the lock is held."""
    now = time.monotonic()
    acquisition = acquisition._replace(token=lock.token, began=now, ended=now)
    release_at = now + rng.uniform(*HOLD_SECONDS)
    should_continue = True
    while not lock.lost and now < release_at and should_continue:
        now = time.monotonic()
        # seconds_left is read after the time, so the computed end errs on the early side.
        acquisition = acquisition._replace(ended=now + lock.seconds_left)
        time.sleep(rng.uniform(*WORK_SECONDS))
        should_continue = send("write", acquisition)
    send("release", acquisition._replace(ended=min(acquisition.ended, time.monotonic())))


def send(action: str, acquisition: Acquisition) -> bool:
    """Send an action to the resource and return whether to continue."""
    print(json.dumps({"action": action, "acquisition": acquisition._asdict()}), flush=True)
    return sys.stdin.readline() == "continue\n"


if __name__ == "__main__":
    main(*sys.argv[1:])
