"""``python -m tests.api.admin.slow.delayed_apply``: anchor, whose state machine can be slow.

Each apply blocks for the seconds in the file named by ``APPLY_DELAY``.

The node never overlaps rounds. On a busy machine, slow pings could otherwise make its peers look
distant, and a write that a test expects in the queue would be sent at once.
"""

import math
import os
import sys
import time
from pathlib import Path

from anchor.__main__ import main
from anchor.fsm import StateMachine
from anchor.node.requests import wan_pipelining

_apply, _sleep = StateMachine.apply, time.sleep  # gevent's replacement would not block


def _delayed_apply(machine, entries):
    _sleep(float(Path(os.environ["APPLY_DELAY"]).read_text() or 0))
    return _apply(machine, entries)


if __name__ == "__main__":
    StateMachine.apply = _delayed_apply
    wan_pipelining.FAR_SECONDS = wan_pipelining.NEAR_SECONDS = math.inf
    sys.exit(main())
