"""An archive, and ``snapshot restore`` into a new directory."""

import io

import pytest

from anchor.cli.commands.backups import snapshot
from anchor.cli.parse import parse_command_line
from tests.support.backup.replay_archives import Archived


@pytest.fixture
def old(tmp_path):
    archived = Archived(tmp_path / "archive")
    archived.put(2)
    return archived


@pytest.fixture
def new(tmp_path):
    return tmp_path / "new"


@pytest.fixture
def restore(new, monkeypatch):
    """Run ``snapshot restore`` in this process, and return the exit code."""
    monkeypatch.setattr("os.umask", int)
    monkeypatch.setattr("sys.stdin", io.StringIO())

    def run(source, *flags, **variables):
        words = ["snapshot", "restore", str(source), "--id=new", f"--dir={new}", *flags]
        return snapshot.run(parse_command_line(words, variables, "anchor"))

    return run
