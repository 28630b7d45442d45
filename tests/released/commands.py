"""Runs command lines of anchor, each in a process of its own, with the packages of any version.

They come as JSON on standard input, ``[[[WORD, …], STDIN], …]``, and what came of them is printed
likewise, ``[[EXIT CODE, STDOUT], …]``; a byte is a character. Python starts and imports only once:
that is most of what a verb costs.
"""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import sys
import tempfile

from anchor.__main__ import main

# So that they are there already; the released version has them in other places.
for name in ("anchor.cli.run", "anchor.cli.commands.dispatch", "anchor.cli", "anchor.verbs"):
    with contextlib.suppress(ModuleNotFoundError):
        importlib.import_module(name)


def run(words: list[str], given: str) -> tuple[int, str]:
    """Run one, and wait for its end."""
    with tempfile.TemporaryFile() as stdin, tempfile.TemporaryFile() as stdout:
        stdin.write(given.encode("latin-1"))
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
