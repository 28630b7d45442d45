"""``edit``, terminals and failing outputs, as processes against a real node."""

import base64
import contextlib
import json
import os
import pty
import re
import subprocess
import sys
import tty
import urllib.request
from pathlib import Path

import pytest

from anchor.cli.terminal.streams import GuardedOutput
from anchor.client import Client
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster import forking
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

HOSTILE = "a\x1b]0;title\x07\x9b2J\u202e\u200f\r".encode() + b"\x9b"
ESCAPED = rb"a\x1b]0;title\x07\x9b2J\u202e\u200f\r\x9b"


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        node = cluster.leader()
        yield f"{node.host}:{node.http_port}"


@pytest.fixture(scope="module")
def client(endpoint):
    with Client(endpoint) as connected:
        connected.put(b"hostile/" + HOSTILE, HOSTILE)
        connected.put("hostile/lines", HOSTILE + "\n\tä".encode())
        yield connected


@pytest.fixture(scope="module")
def scratch(tmp_path_factory):
    return tmp_path_factory.mktemp("scratch")


@pytest.fixture
def anchor(endpoint, client, scratch):  # noqa: ARG001 - the client writes the first keys
    """A function that runs the program, and returns its exit code and standard error."""

    def run(*arguments, output=os.devnull, script=""):
        variables = environment(
            ANCHOR_ENDPOINTS=endpoint,
            TEST_SCRIPT=script,
            TMPDIR=str(scratch),
            VISUAL="",
            EDITOR="""sh -c 'eval "$TEST_SCRIPT"' editor""",
        )
        command = [*COMMAND, *map(os.fsdecode, arguments)]
        reader, writer = os.pipe()
        with open(output, "wb") as first, open(writer, "wb") as second:  # noqa: PTH123
            process = forking.Popen(command, env=variables, stdout=first, stderr=second)
        with process, open(reader, "rb") as errors:  # noqa: PTH123
            text = errors.read().decode()
        return process.returncode, text

    return run


def post(endpoint, path, **fields):
    request = urllib.request.Request(f"http://{endpoint}{path}", json.dumps(fields).encode())
    with urllib.request.urlopen(request) as response:  # noqa: S310
        return json.load(response)


def kept_text(errors):
    file = Path(re.search("your text is kept in (.*)", errors)[1])
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    return file.read_bytes()


@pytest.mark.parametrize(
    ("before", "script", "after"),
    [
        (b"old", 'echo new >"$1"', b"new"),
        (b"old\n", 'echo new >"$1"', b"new\n"),
        (b"old", 'printf "\\n\\n" >>"$1"', b"old\n"),
        (b"\xff\0a", 'sed -i s/a/b/ "$1"', b"\xff\0b"),
        (None, 'echo [] >"$1"', b"[]"),
        (b"old", 'kill -INT $PPID; echo new >"$1"', b"new"),
    ],
)
def test_edit_saves_the_value_and_removes_the_file(anchor, client, scratch, before, script, after):
    key = "a b/../$(x).json"
    client.delete(key) if before is None else client.put(key, before)
    files = set(scratch.iterdir())
    assert anchor("edit", key, script=script) == (0, "")
    assert client.get(key) == after
    assert set(scratch.iterdir()) == files


@pytest.mark.parametrize(("answer", "code", "value"), [(b"\n", 1, b"54"), (b"y\n", 0, b"54x")])
def test_edit_asks_before_a_number_becomes_text(endpoint, client, tmp_path, answer, code, value):
    client.put("pool", "54")
    variables = environment(
        ANCHOR_ENDPOINTS=endpoint, TMPDIR=str(tmp_path), VISUAL="sed -i s/54/54x/"
    )
    keyboard, terminal = pty.openpty()
    with os.fdopen(keyboard, "wb", 0) as keys, os.fdopen(terminal, "wb"):
        keys.write(answer)
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
        assert subprocess.call([*COMMAND, "edit", "pool"], env=variables, **streams) == code
    assert client.get("pool") == value


def test_edit_without_a_terminal_warns_of_a_broken_file_and_saves_it(anchor, client):
    client.put("a.yml", "a: 1")
    code, errors = anchor("edit", "a.yml", script='echo ": 2" >>"$1"')
    assert "warning: the value is no longer valid YAML: line 1, column 5" in errors
    assert (code, client.get("a.yml")) == (0, b"a: 1: 2")


@pytest.mark.parametrize(
    ("script", "code"),
    [("true", 0), ('echo >>"$1"', 0), (': >"$1"', 1), ('rm "$1"', 1), ("exit 3", 1)],
)
def test_edit_without_new_text_writes_and_keeps_nothing(anchor, client, scratch, script, code):
    index, files = client.put("same", "old"), set(scratch.iterdir())
    actual, errors = anchor("edit", "same", script=script)
    assert (actual, errors.count("\n")) == (code, code)
    assert client.entry("same").mod_index == index
    assert set(scratch.iterdir()) == files


def other_client(method, key, value=""):
    """Return a shell command that sends a request."""
    program = (
        "import http.client, sys; c = http.client.HTTPConnection(sys.argv[1]); "
        "c.request(*sys.argv[2:]); c.getresponse()"
    )
    return f"{sys.executable} -Sc '{program}' $ANCHOR_ENDPOINTS {method} '/kv/{key}' '{value}'"


@pytest.mark.parametrize(
    ("before", "then", "code", "after"),
    [
        (b"old", other_client("PUT", "k", "theirs"), 4, b"theirs"),
        (None, other_client("PUT", "k", "theirs"), 4, b"theirs"),
        (b"old", other_client("DELETE", "k"), 4, None),
        (b"old", "exit 1", 1, b"old"),
        (b"old", 'head -c 2000000 /dev/zero >>"$1"', 1, b"old"),
    ],
    ids=["written", "created", "deleted", "editor fails", "too large"],
)
def test_edit_keeps_text_that_it_cannot_save(anchor, client, before, then, code, after):
    client.delete("k") if before is None else client.put("k", before)
    actual, errors = anchor("edit", "k", script=f'echo mine >"$1"; {then}')
    assert (actual, client.get("k")) == (code, after)
    assert kept_text(errors).startswith(b"mine\n")


def test_edit_keeps_a_ttl_that_its_owner_renews_meanwhile(anchor, client):
    client.put("ttl", "old", ttl=600)
    script = f"""echo new >"$1"; {other_client("PUT", "ttl?ttl=900", "old")}"""
    assert anchor("edit", "ttl", script=script) == (0, "")
    assert client.get("ttl") == b"new"
    assert 600 < client.keys("ttl").entries[0].seconds_left <= 901


def test_edit_keeps_a_lease(anchor, client, endpoint):
    lease = post(endpoint, "/v3/lease/grant", TTL=600)["ID"]
    post(endpoint, "/v3/kv/put", key=base64.b64encode(b"leased").decode(), lease=lease)
    assert anchor("edit", "leased", script='echo new >"$1"') == (0, "")
    assert client.get("leased") == b"new"
    post(endpoint, "/v3/lease/revoke", ID=lease)
    assert client.get("leased") is None


def on_a_terminal(function):
    """Call a function with a terminal's descriptor, and return what the terminal received."""
    terminal, end = pty.openpty()
    tty.setraw(end)
    function(end)
    shown = b""
    with contextlib.suppress(OSError):  # the other end is closed
        while True:
            shown += os.read(terminal, 1 << 16)
    os.close(terminal)
    return shown


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get hostile/lines", ESCAPED + "\n\tä\n".encode()),
        ("ls hostile/", b"hostile/" + ESCAPED + b"\nhostile/lines\n"),
        ("get --prefix hostile/", ESCAPED),
        ("export --prefix hostile/", b"hostile/lines"),
    ],
)
def test_a_terminal_receives_no_control_characters(anchor, client, line, expected):
    if line.startswith("export"):  # it encodes the other values in base64
        client.put("hostile/text", "\x9b\u202e")
    shown = on_a_terminal(lambda end: anchor(*line.split(), output=end))
    client.delete("hostile/text")
    assert expected in shown
    assert shown.decode().replace("\n", "").replace("\t", "").isprintable()


def test_a_character_that_is_split_between_writes_is_recognized():
    def write(end):
        with GuardedOutput(end, "terminal", "utf-8") as output:
            for byte in "ä\u202e".encode() + b"\xc2":
                output.write(bytes([byte]))
        os.close(end)

    assert on_a_terminal(write) == r"ä\u202e\xc2".encode()


def test_a_file_receives_the_exact_bytes(anchor, tmp_path):
    anchor("get", b"hostile/" + HOSTILE, output=tmp_path / "value")
    assert (tmp_path / "value").read_bytes() == HOSTILE


@pytest.mark.parametrize(
    "line",
    [
        "--help", "--version", "help flags", "completion bash", "get hostile/lines", "ls",
        "put k v", "status --json", "members", "export", "watch hostile/ --prefix --since 1",
        "snapshot save -", "snapshot save {0}/backup", "secure new {0}/s --node a=localhost",
    ],
)  # fmt: skip
def test_a_full_disk_gives_one_line_and_exit_code_1(anchor, tmp_path, line):
    assert anchor(*line.format(tmp_path).split(), output="/dev/full") == (
        1,
        "anchor: cannot write to standard output: No space left on device\n",
    )


def test_a_closed_pipe_gives_no_message(anchor):
    reader, writer = os.pipe()
    os.close(reader)
    assert anchor("ls", output=writer) == (1, "")


def test_the_output_file_may_be_a_pipe_without_a_name(anchor):
    """Shells pass such a link for ``>(COMMAND)``. Here the pipe is standard error."""
    code, text = anchor("export", "--prefix", "hostile/", "/dev/fd/2")
    assert (code, "hostile/lines" in text) == (0, True)


def test_a_node_without_tls_issues_a_token_for_plaintext(anchor, tmp_path):
    assert anchor("token", "new", "x", "--read", "app/", output=tmp_path / "token")[0] == 0
    assert (tmp_path / "token").read_text().startswith("plain_anchor_")
