"""Runs ``sync`` as a process."""

import tempfile
from contextlib import contextmanager

from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster import forking
from tests.support.waiting import eventually

RECORD = "--", "sh", "-c", "cat app.txt >> reloads"
"""A command that appends the content of ``app.txt`` to the file ``reloads``."""


class Sync:
    """A running ``sync``, and what it has said on standard error."""

    def __init__(self, process, log):
        self.process, self._log = process, log

    @property
    def errors(self):
        with open(self._log.name) as file:  # noqa: PTH123 - a second position in the file
            return file.read()

    def wait_for(self, text, count=1):
        def has_said():
            has_exited = self.process.poll() is not None
            is_said = self.errors.count(text) >= count
            assert is_said or not has_exited, self.errors
            return is_said

        eventually(f"sync says {text!r}", has_said)

    def wait_for_write(self, result):
        self.wait_for(f"is at revision {result.revision}\n")


@contextmanager
def running_sync(endpoint, directory, *words):
    command = [*COMMAND, "sync", f"--endpoints={endpoint}", *words]
    with (
        tempfile.NamedTemporaryFile() as log,
        forking.Popen(command, cwd=directory, env=environment(), stderr=log) as process,
    ):
        try:
            yield Sync(process, log)
        finally:
            process.kill()


def text_of(path):
    return path.read_text() if path.exists() else None


def wait_for_text(path, text):
    eventually(f"{path.name} has {text!r}", lambda: text_of(path) == text)


def as_text(directory):
    """Return the options that write the key ``v`` to ``app.txt``, as a line."""
    (directory / "app.j2").write_text("{{ keys['v'] }}\n")
    return "--template=app.j2", "--to=app.txt"
