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
from typing import TYPE_CHECKING

from anchor.client import Client, ClientError
from tests.soak.resource import Turn

if TYPE_CHECKING:
    from anchor.client.lock import Lock

TTL_SECONDS = 4.0
TIMEOUT_SECONDS = 4.0
TURN_SECONDS = (0.0, 3.0)
WORK_SECONDS = (0.0, 0.05)  # also the delay between checking the lock and writing
PAUSE_SECONDS = (0.0, 0.5)
WAITS_SECONDS = (None, None, 0.0, 2.0)  # some waiters time out and leave the queue


def main(name: str, endpoints: str, *locks: str) -> None:
    """Acquire locks in a loop until the resource says to stop."""
    chance = random.Random(name)
    with Client(endpoints, timeout=TIMEOUT_SECONDS) as client:
        for number in itertools.count(1):
            turn = Turn(f"{name}/{number}", chance.choice(locks), 0, 0.0, 0.0)
            if not say("acquire", turn):
                return
            wait = chance.choice(WAITS_SECONDS)
            lock = client.lock(turn.lock, ttl=TTL_SECONDS, wait=wait, value=turn.name)
            try:
                with lock:
                    hold(lock, turn, chance)
            except ClientError as error:
                print(f"{time.monotonic():.3f} {turn.name}: {error}", file=sys.stderr, flush=True)
            time.sleep(chance.uniform(*PAUSE_SECONDS))


def hold(lock: Lock, turn: Turn, chance: random.Random) -> None:
    """Write to the resource for a short random time while the lock is held."""
    now = time.monotonic()
    turn = turn._replace(token=lock.token, began=now, ended=now)
    enough = now + chance.uniform(*TURN_SECONDS)
    goes_on = True
    while not lock.lost and now < enough and goes_on:
        now = time.monotonic()
        # seconds_left is read after the time, so the computed end errs on the early side.
        turn = turn._replace(ended=now + lock.seconds_left)
        time.sleep(chance.uniform(*WORK_SECONDS))
        goes_on = say("write", turn)
    say("release", turn._replace(ended=min(turn.ended, time.monotonic())))


def say(what: str, turn: Turn) -> bool:
    """Send an action to the resource and return whether to continue."""
    print(json.dumps({"action": what, "acquisition": turn._asdict()}), flush=True)
    return sys.stdin.readline() == "continue\n"


if __name__ == "__main__":
    main(*sys.argv[1:])
