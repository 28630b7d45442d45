"""A real node, and the commands in this process, where a test can act between their requests."""

import io
import sys
from itertools import count
from types import SimpleNamespace

import pytest

from anchor.cli.commands import dispatch
from anchor.cli.parse import parse_command_line
from anchor.client import Client
from tests.support.cluster.processes import running_cluster

_numbers = count()


@pytest.fixture(scope="package")
def endpoint(tmp_path_factory):
    with running_cluster(
        tmp_path_factory.mktemp("cluster"), 1, "--max-value-bytes=3MiB"
    ) as cluster:
        yield f"127.0.0.1:{cluster.nodes[0].http_port}"


@pytest.fixture
def client(endpoint):
    with Client(endpoint, timeout=60) as connected:
        yield connected


@pytest.fixture
def app():
    """A prefix that no other test uses."""
    return f"app{next(_numbers)}/"


@pytest.fixture
def anchor(endpoint, capsys, monkeypatch):
    """Runs a command. ``answer()`` is typed at the prompt; ``before_write(n)`` precedes batch n."""

    def run(*words, answer=None, before_write=None, endpoints=endpoint):
        writes = count()

        class Interrupted(Client):
            def txn_json(self, transaction, **options):
                if before_write and b'"then"' in transaction:
                    before_write(next(writes))
                return super().txn_json(transaction, **options)

        keyboard = SimpleNamespace(readline=lambda _: answer())
        terminal = SimpleNamespace(isatty=lambda: True, buffer=keyboard)
        monkeypatch.setattr(sys, "stdin", terminal if answer else io.StringIO())
        monkeypatch.setattr(dispatch, "Client", Interrupted)
        arguments = [*map(str, words), "--endpoints", endpoints, "--timeout=60s"]
        code = dispatch.run(parse_command_line(arguments, {}, "anchor"))
        output = capsys.readouterr()
        return SimpleNamespace(code=code, out=output.out, err=output.err)

    return run
