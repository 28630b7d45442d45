"""``python -m tests.detours``: anchor, but front processes have all clients.

Else the node's own process has those that are alone, as most of a test are.
"""

from __future__ import annotations

import sys

from anchor.__main__ import main
from anchor.api.frontend import balancing

VARIABLE = "TEST_DETOURS"
"""Where it is set, tests start nodes like that."""


def have_all() -> None:
    """Leave no client to the node's own process, in any process that this one starts."""
    balancing.FEW_CLIENTS, balancing.MANY_CLIENTS = 0, -1


if __name__ == "__main__":
    have_all()
    sys.exit(main())
