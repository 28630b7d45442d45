"""The ``undo`` that a command prints takes back that command and nothing else."""

import json
import re
import secrets
import shlex
import signal
import subprocess
import threading
from concurrent.futures import Future
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count

import pytest

from anchor.cli.commands.load_save import imports
from anchor.client import Client, Key
from tests.cli.planned_writes.keys import load, state
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster import forking
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_batch = "X-Message" in self.headers
        number = next(self.server.numbers) if is_batch else None
        if is_batch:
            identity = self.headers["Idempotency-Key"], self.headers["X-Sequence"], self.path, body
            self.server.batches.add(identity)  # The copy of a slow batch does not count.
            self.server.before_batch(number)
            if self.server.rejects_batches:
                self.headers.replace_header("X-Message", "%FF")
        node = HTTPConnection(self.server.node)
        node.request(self.command, self.path, body, dict(self.headers))
        response = node.getresponse()
        content = response.read()
        node.close()
        if is_batch and number >= self.server.first_lost:
            self.close_connection = True
            return
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in {"content-length", "transfer-encoding"}:
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_DELETE = forward  # noqa: N815 - the names of http.server


@pytest.fixture
def proxy(endpoint):
    """Calls ``before_batch(n)`` while it holds batch n, and drops responses from ``first_lost``."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.node, server.numbers, server.first_lost = endpoint, count(), 10**9
        server.before_batch, server.rejects_batches = lambda _: None, False
        server.batches = set()
        server.endpoint = f"127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def write_lines(file, pairs):
    file.write_text(
        "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in pairs)
    )
    return file


def put_large_values(client, prefix):
    """Write more than one batch of a deletion can take."""
    for number in range(8):
        client.put(f"{prefix}large{number}", b"v" * (3 << 20))


@pytest.fixture(params=["import", "import --prefix", "del", "revert", "undo"])
def command(request, client, app, tmp_path):
    """The words of a command that writes at least two batches below ``app``."""
    start = load(client, app, 300)
    match request.param:
        case "import":
            pairs = ((f"{app}{each:06}", "v" * 5000) for each in range(200, 700))
            return ["import", write_lines(tmp_path / "f", pairs)]
        case "import --prefix":
            pairs = ((f"{each:06}", "v") for each in range(200, 700))
            return ["import", write_lines(tmp_path / "f", pairs), "--prefix", app]
        case "del":
            put_large_values(client, app)
            return ["del", "--prefix", app]
    end = load(client, app, 400, "new")
    if request.param == "revert":
        return ["revert", app, "--to", start, "--yes"]
    return ["undo", f"{start + 1}-{end}", "--yes"]


def printed_undo(errors):
    words = shlex.split(re.search(r"run: .*?(undo .*)", errors)[1])
    return [each for each in words if not each.startswith("--endpoints")]


def test_writes_of_other_clients_between_the_batches_stay(anchor, client, app, proxy, command):
    expected, others = state(client, app), []

    def write_beside(number):
        if number == 1:  # it shares the keys' prefix and the command's message
            others.append(client.put(f"{app}000", "theirs", message="Same"))

    proxy.before_batch = write_beside
    result = anchor(*command, "--message", "Same", endpoints=proxy.endpoint)
    assert others
    assert {each.message for each in client.log(app, since=others[0].revision - 2)} == {"Same"}
    assert anchor(*printed_undo(result.err), "--yes").code == 0
    assert state(client, app) == expected | {b"000": b"theirs"}


def start(proxy, command, *more):
    words = [*COMMAND, *map(str, command), "--endpoints", proxy.endpoint, *more]
    return forking.Popen(words, env=environment(), stdout=subprocess.DEVNULL, stderr=-1, text=True)


@pytest.mark.parametrize(
    ("command", "number"),
    [
        ("import", signal.SIGINT),
        ("import", signal.SIGTERM),
        ("import --prefix", signal.SIGINT),
        ("del", signal.SIGHUP),
        ("revert", signal.SIGTERM),
    ],
    indirect=["command"],
)
def test_batch_in_flight_at_a_signal_is_taken_back(anchor, client, app, proxy, command, number):
    expected, started = state(client, app), Future()
    proxy.before_batch = lambda _: started.result(60).send_signal(number)
    with start(proxy, command) as process:
        started.set_result(process)
        errors = process.communicate(timeout=60)[1]
    assert process.returncode == (130 if number == signal.SIGINT else -number)
    assert len(proxy.batches) == 1
    eventually("the batch is applied", lambda: state(client, app) != expected)
    client.put(f"{app}000", "theirs")
    assert anchor(*printed_undo(errors), "--yes").code == 0
    assert state(client, app) == expected | {b"000": b"theirs"}


@pytest.mark.parametrize("command", ["import", "import --prefix", "del"], indirect=True)
def test_batch_whose_response_is_lost_is_taken_back(anchor, client, app, proxy, command):
    expected, proxy.first_lost = state(client, app), 1
    with start(proxy, command, "--timeout=3s") as process:
        errors = process.communicate(timeout=60)[1]
    assert process.returncode == 1
    client.put(f"{app}000", "theirs")
    assert anchor(*printed_undo(errors), "--yes").code == 0
    assert state(client, app) == expected | {b"000": b"theirs"}


def test_signal_does_not_wait_for_a_batch_that_hangs(anchor, client, app, proxy, tmp_path):
    started, has_ended = Future(), threading.Event()

    def interrupt_and_hang(_):
        started.result(60).send_signal(signal.SIGINT)
        has_ended.wait(60)

    proxy.before_batch, proxy.first_lost = interrupt_and_hang, 0
    file = write_lines(tmp_path / "f", [(f"{app}a", "1")])
    with start(proxy, ["import", file], "--timeout=1h") as process:
        started.set_result(process)
        errors = process.communicate(timeout=50)[1]
        assert "Nothing to undo" in anchor(*printed_undo(errors), "--yes").out
        has_ended.set()
    eventually("the batch is applied", lambda: state(client, app))
    assert (anchor(*printed_undo(errors), "--yes").code, state(client, app)) == (0, {})


@pytest.fixture
def import_by_line(anchor, proxy, app, tmp_path, monkeypatch):
    """Imports one key for each letter, each in its own batch, and returns the printed undo."""
    monkeypatch.setattr(imports, "BLOCK_BYTES", 1000)

    def run(letters):
        pairs = ((app + key, str(number) * 1000) for number, key in enumerate(letters))
        file = write_lines(tmp_path / "f", pairs)
        return printed_undo(anchor("import", file, endpoints=proxy.endpoint).err)

    return run


def test_overwrite_between_the_batches_is_a_conflict(anchor, client, app, proxy, import_by_line):
    proxy.before_batch = lambda number: number == 1 and client.put(f"{app}a", "theirs")
    result = anchor(*import_by_line("abc"), "--yes")
    assert (result.code, f"conflict: {app}a " in result.err) == (4, True)
    assert client.get(f"{app}a") == b"theirs"


def test_key_written_twice_gets_the_last_foreign_value(anchor, client, app, proxy, import_by_line):
    client.put(f"{app}b", "old")
    proxy.before_batch = lambda number: number == 2 and client.put(f"{app}a", "theirs")
    assert anchor(*import_by_line("abab"), "--yes").code == 0
    assert state(client, app) == {b"a": b"theirs", b"b": b"old"}


def test_the_words_of_a_deletion_mean_only_its_own_revisions(anchor, client, app, proxy):
    put_large_values(client, app)
    proxy.before_batch = lambda number: number == 1 and client.put(f"other-{app}", "theirs")
    deleted = anchor("del", "--prefix", app, endpoints=proxy.endpoint)
    preview = anchor("undo", deleted.out, "--dry-run").out
    assert ("8 to create." in preview, "other-" in preview) == (True, False)


def test_run_that_is_not_in_the_revisions_is_an_error(anchor, client, app):
    revision = client.txn(then=[Key(app).put("1")]).revision
    result = anchor("undo", revision, "--run", "0" * 12, "--yes")
    assert (result.code, client.get(app)) == (1, b"1")


@pytest.mark.parametrize("size_bytes", [999, 1000, 1024])
def test_long_message_is_stored_whole(anchor, client, app, size_bytes):
    revision, message = client.put(app, "1").revision, "é" + "m" * (size_bytes - 2)
    result = anchor("del", "--prefix", app, "--message", message)
    (change,) = client.log(app, since=revision)
    assert change.message == message
    assert result.err.startswith("to restore it, run: ")


@pytest.mark.parametrize("command", ["import", "revert"], indirect=True)
def test_run_with_the_longest_message_is_taken_back(anchor, client, app, proxy, command):
    expected = state(client, app)
    proxy.before_batch = lambda number: number == 1 and client.put(f"{app}000", "theirs")
    result = anchor(*command, "--message", "é" * 512, endpoints=proxy.endpoint)
    assert "the same message" in result.err
    assert anchor(*printed_undo(result.err), "--yes").code == 0
    assert state(client, app) == expected | {b"000": b"theirs"}


def test_import_that_wrote_nothing_prints_no_undo(anchor, client, app, proxy, tmp_path):
    proxy.before_batch = lambda _: client.put(f"{app}b", "theirs")
    file = tmp_path / "f"
    file.write_text(json.dumps({"key": f"{app}a", "value": "1"}) + "\n")
    proxy.rejects_batches = True
    result = anchor("import", file, endpoints=proxy.endpoint)
    assert (result.code, "undo" in result.err) == (1, False)
    assert state(client, app) == {b"b": b"theirs"}


def test_import_that_exceeded_the_quota_can_be_taken_back(anchor, tmp_path):
    """The first batch of the undo has a put, which the node rejects until keys are deleted."""
    pairs = ((f"{each:06}", secrets.token_urlsafe(2000)) for each in range(1000))
    file = write_lines(tmp_path / "f", pairs)
    with running_cluster(tmp_path / "cluster", 1, "--quota-bytes=1MiB") as cluster:
        endpoint = f"127.0.0.1:{cluster.nodes[0].http_port}"
        with Client(endpoint, timeout=60) as client:
            client.put("app/000001", b"old")
            imported = anchor("import", file, "--prefix=app/", endpoints=endpoint)
            assert "quota_exceeded" in imported.err
            words = re.search(r" (undo .*) --endpoints", imported.err)[1].split()

            undone = anchor(*words, "--yes", endpoints=endpoint)

            assert undone.code == 0, undone.err
            assert state(client, b"app/") == {b"000001": b"old"}
