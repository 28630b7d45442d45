"""The entry point: decides what to do, then does it.

The plan is made from modules that open no socket, start no thread and hold no lock, and what it
leads to is imported after it. So verbs and help start fast; gevent is loaded, and the standard
library patched, only where a node runs: in the worker that Gunicorn forks (:mod:`anchor.api`).
"""

from __future__ import annotations

import os
import sys

from anchor.system import gc_tuning, later


def main() -> int:
    """Do what the command line asks and return the exit code."""
    # First of all: both are about what is loaded from here on.
    gc_tuning.look_less_often()
    later.put_off("calendar", "inspect", "ssl")
    from anchor.cli.process import sanitize  # noqa: PLC0415 - as said

    sanitize.put_in_order()
    if os.getpid() == 1:
        from anchor.cli.process import pid1  # noqa: PLC0415 - only a container needs it

        pid1.leave_it_to_another()
    from anchor.cli.help import program_name  # noqa: PLC0415 - as above
    from anchor.cli.parse import plan_for  # noqa: PLC0415 - as above

    plan = plan_for(sys.argv[1:], os.environ, program_name(sys.argv[0]))
    from anchor.cli import run  # noqa: PLC0415 - a plan needs none of what this brings

    return run.carry_out(plan)


if __name__ == "__main__":
    sys.exit(main())
