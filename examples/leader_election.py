"""Leader election: of all processes that run this program, one leads at a time.

    python examples/leader_election.py localhost:8001,localhost:8002 NAME

Start it under two names, then kill the leader or pause it (Ctrl-Z, fg).
"""

import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from anchor.client import Client, Key

if len(sys.argv) != 3:
    sys.exit(__doc__)
endpoints, name = sys.argv[1:]
with Client(endpoints) as client:
    while True:
        with client.election("leader", ttl=5).campaign(name) as leading:
            print(f"{name} leads, token {leading.token}", flush=True)
            while not leading.lost:
                # The condition fences the write, in case this process was paused and lost the lead.
                client.txn(if_=[leading.condition], then=[Key("work").put(f"done by {name}")])
                time.sleep(0.5)
        print(f"{name} does not lead any more", flush=True)
