"""The entry point: parses the command line into a plan, then executes the plan.

Parsing opens no sockets, starts no threads and takes no locks, and each plan imports only the
modules that it needs. This keeps subcommands and help fast. gevent is imported, and the standard
library patched, only in the Gunicorn worker that runs a node (:mod:`anchor.api`).
"""

from __future__ import annotations

import os
import sys

from anchor.system import gc_tuning


def main() -> int:
    """Run the command line and return the exit code."""
    if sys.platform == "win32":
        sys.exit("anchor: only the Python client runs on Windows; run this command in WSL")
    if sys.modules["anchor"].__file__ is None:  # __init__.py is gone, and the client with it
        sys.exit(
            "anchor: uninstalling anchor-client removed files that anchor needs too; "
            "in a checkout of anchor, run `pip install --force-reinstall --no-deps .`"
        )
    # These come first, because they affect the remaining imports.
    gc_tuning.raise_threshold()
    gc_tuning.disable()

    from anchor.cli import process, quick  # noqa: PLC0415 - see above

    process.reset_streams_and_signals()
    if os.getpid() == 1:
        from anchor.agent.runner.signals import fork_init  # noqa: PLC0415 - see above

        fork_init()
    try:
        exit_code = quick.run(sys.argv[1:], os.environ)
    except quick.DeclinedError as declined:
        idempotency_key = declined.idempotency_key
    else:
        process.skip_cleanup(exit_code)
        return exit_code
    from anchor.cli import deferred_imports  # noqa: PLC0415 - see above

    deferred_imports.start()
    from anchor.cli.parse import parse_command_line  # noqa: PLC0415 - see above
    from anchor.cli.usage.help import program_name  # noqa: PLC0415 - see above

    plan = parse_command_line(sys.argv[1:], os.environ, program_name(sys.argv[0]))
    from anchor.cli import run  # noqa: PLC0415 - not needed for parsing

    gc_tuning.freeze_and_enable()
    exit_code = run.execute(plan, idempotency_key)
    process.skip_cleanup(exit_code)
    return exit_code


if __name__ == "__main__":
    sys.exit(main())
