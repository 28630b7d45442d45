"""Runs anchor command lines, each in a forked process, with the packages of any version.

Standard input is JSON, ``[[[WORD, …], STDIN], …]``, and so is the output, ``[[EXIT CODE, STDOUT],
…]``. Bytes are encoded as Latin-1. Forking saves the interpreter start-up and the imports, which
are most of a subcommand's cost.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import sys
import tempfile

from anchor.__main__ import main

# Import before forking. The module paths differ between versions.
for name in ("anchor.cli.run", "anchor.cli.commands.dispatch", "anchor.cli", "anchor.verbs"):
    with contextlib.suppress(ModuleNotFoundError):
        importlib.import_module(name)


def run(words: list[str], stdin_text: str) -> tuple[int, str]:
    """Run one command line and return its exit code and standard output."""
    with tempfile.TemporaryFile() as stdin, tempfile.TemporaryFile() as stdout:
        stdin.write(stdin_text.encode("latin-1"))
        stdin.seek(0)
        child = os.fork()
        if not child:
            os.dup2(stdin.fileno(), 0)
            os.dup2(stdout.fileno(), 1)
            sys.argv[1:] = words
            sys.exit(main())
        _, status = os.waitpid(child, 0)
        stdout.seek(0)
        return os.waitstatus_to_exitcode(status), stdout.read().decode("latin-1")


if __name__ == "__main__":
    print(json.dumps([run(*command) for command in json.load(sys.stdin)]))
