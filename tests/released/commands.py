"""Runs anchor command lines, each in a forked process, with the packages of any version.

Standard input is JSON, ``[[[WORD, …], STDIN], …]``, and so is the output, ``[[EXIT CODE, STDOUT],
…]``. Bytes are encoded as Latin-1. The interpreter's start-up, the imports and its shutdown are
most of a subcommand's cost. So the parent imports whatever a child has imported, and later children
inherit it.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import json
import os
import sys
import tempfile
from typing import IO, NoReturn

from anchor.__main__ import main


def run(words: list[str], stdin_text: str) -> tuple[int, str]:
    """Run one command line and return its exit code and standard output."""
    with (
        tempfile.TemporaryFile() as stdin,
        tempfile.TemporaryFile() as stdout,
        tempfile.TemporaryFile("w+") as modules,
    ):
        stdin.write(stdin_text.encode("latin-1"))
        stdin.seek(0)
        gc.freeze()  # a collection in the child would copy every page
        child = os.fork()
        if not child:
            os.dup2(stdin.fileno(), 0)
            os.dup2(stdout.fileno(), 1)
            run_in_child(words, modules)
        _, status = os.waitpid(child, 0)
        modules.seek(0)
        for name in modules.read().split():
            with contextlib.suppress(ImportError):  # a module that was created at run time
                importlib.import_module(name)
        stdout.seek(0)
        return os.waitstatus_to_exitcode(status), stdout.read().decode("latin-1")


def run_in_child(words: list[str], modules: IO[str]) -> NoReturn:
    """Run the command line, write the names of the modules that it imported, and exit."""
    inherited = set(sys.modules)
    sys.argv[1:] = words
    code = main()
    modules.write(" ".join(name for name in sys.modules if name not in inherited))
    for stream in (modules, sys.stdout, sys.stderr):
        stream.flush()
    os._exit(code)


if __name__ == "__main__":
    print(json.dumps([run(*command) for command in json.load(sys.stdin)]))
