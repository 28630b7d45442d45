"""The dashboard lends its terminal to the user's editor, and saves to a real node."""

from __future__ import annotations

import signal
from contextlib import contextmanager

import pytest

from anchor.tui.model.client import DashboardClient
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

FILE = b"[db]\r\n\tport=80\r\n"
EDITOR = """sh -c 'printf "command? "; read -r line; eval "$line"' editor"""
CHANGE = 'sed -i s/80/8080/ "$1"'


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with (
        running_cluster(tmp_path_factory.mktemp("editor"), 1) as cluster,
        DashboardClient([f"127.0.0.1:{cluster.leader().http_port}"]) as connected,
    ):
        yield connected


@contextmanager
def dashboard(client, tmp_path, **environ):
    environ = {"VISUAL": "", "EDITOR": EDITOR, "TMPDIR": str(tmp_path), **environ}
    with Terminal("dashboard", "--endpoints", client.endpoints[0], **environ) as terminal:
        terminal.shows("leads")
        yield terminal
        terminal.shows("F4 Keys")
        terminal.type("q")
        assert (terminal.end(), terminal.is_restored) == (0, True)


def enter(terminal, keys, expected):
    """Type keys that switch screens. The emulator has only one, so it is cleared first."""
    terminal.screen.reset()
    terminal.type(keys)
    terminal.until(lambda _: expected in "".join(terminal.screen.display), what=expected)


def show(terminal, key):
    terminal.submit(f":get {key}")
    # A frame is drawn downwards, so the previous key may be visible for as long as the prompt.
    terminal.until(lambda text: f":get {key}" not in text)
    terminal.until(lambda text: "port=80" in text and "8080" not in text)


def test_an_edit_keeps_tabs_line_endings_and_the_expiry(client, tmp_path):
    client.put("ttl", FILE, ttl=600)
    with client.lock("lease", value=FILE, ttl=600), dashboard(client, tmp_path) as terminal:
        for key in (b"ttl", client.keys("lease").entries[0].key):
            show(terminal, key.decode())
            enter(terminal, "e", "command?")
            assert terminal.is_restored
            enter(terminal, f"{CHANGE}\n", "Saved at revision")
            terminal.shows("port=8080")
            entry, expiry = client.read_key(key)
            assert entry.value == b"[db]\r\n\tport=8080\r\n"
            assert expiry is not None
        terminal.shows("BEFORE")
        terminal.until(lambda text: text.count("port=80") == 2)
        terminal.type("b")
        terminal.shows("as of revision")
        enter(terminal, "e", "command?")
        enter(terminal, "true\n", "Restore this earlier version?")
        terminal.resize(120, 35)
        enter(terminal, "y\n", "Saved at revision")
        terminal.until(lambda _: "Saved" in terminal.screen.display[34])
        assert client.get(key) == FILE
    assert not list(tmp_path.glob("anchor-edit-*"))


@pytest.mark.parametrize(("status", "reason"), [(0, "another client"), (3, "with status 3")])
def test_text_is_kept_after_a_conflict_or_a_failure_of_the_editor(client, tmp_path, status, reason):
    client.put("kept", FILE)
    with dashboard(client, tmp_path) as terminal:
        show(terminal, "kept")
        enter(terminal, "e", "command?")
        client.put("kept", "theirs")
        enter(terminal, f"{CHANGE}; exit {status}\n", "Press Enter")
        [file] = tmp_path.glob("anchor-edit-*/kept")
        screen = "".join(terminal.screen.display)
        assert (reason in screen, str(file) in screen) == (True, True)
        enter(terminal, "\n", "theirs")
    assert (client.get("kept"), file.read_bytes()) == (b"theirs", FILE.replace(b"80", b"8080"))


@pytest.mark.parametrize(
    ("brackets", "lines"), [(("\x1b[200~", "\x1b[201~"), 2000), (("", ""), 200)]
)
def test_a_paste_is_text_until_enter_is_pressed(client, tmp_path, brackets, lines):
    """Over 2 KiB arrive in parts. Without brackets, a short pause between two ends the paste."""
    client.put("pasted", "port=80")
    with dashboard(client, tmp_path) as terminal:
        assert b"\x1b[?2004h" in terminal.written
        show(terminal, "pasted")
        terminal.type("dyes\rq".join(brackets))
        terminal.shows("Pasted text is ignored")
        terminal.type("d")
        terminal.shows("Delete pasted?")
        terminal.type("yes\r".join(brackets))
        terminal.shows("> yes")
        terminal.type("\x1b")
        terminal.until(lambda text: "Delete pasted?" not in text)
        terminal.type(":put pasted ")
        terminal.shows(":put pasted")
        text = 'a "b"\r\n' * lines + "\tit's \u8ba1\r:del pasted\rq"
        terminal.type(text.join(brackets))
        terminal.shows("\\n:del pasted\\nq")
        assert client.get("pasted") == b"port=80"
        terminal.type("\r")
        terminal.shows("pasted is stored")
    assert client.get("pasted").decode() == text.replace("\r\n", "\n").replace("\r", "\n")
    assert terminal.written.rfind(b"\x1b[?2004l") > terminal.written.rfind(b"\x1b[?2004h")


def test_ctrl_c_asks_before_it_discards_text(client, tmp_path):
    client.put("typed", "port=80")
    with dashboard(client, tmp_path) as terminal:
        show(terminal, "typed")
        terminal.type("e1")
        terminal.shows("port=801")
        terminal.process.send_signal(signal.SIGINT)
        terminal.shows("Discard your text and quit?")
        terminal.type("\x1b")
        terminal.until(lambda text: "Discard" not in text)
        terminal.type("\x13")
        terminal.shows("Saved at revision")
    assert client.get("typed") == b"port=801"


def test_a_host_without_an_editor_can_edit_one_line(client, tmp_path):
    client.put("line", "port=80\r\n")
    with dashboard(client, tmp_path, EDITOR="", PATH=str(tmp_path)) as terminal:
        show(terminal, "line")
        enter(terminal, "E", "no editor; set EDITOR")
        enter(terminal, "\n", "F4 Keys")
        terminal.type("e81\x13")  # Ctrl-S saves.
        terminal.shows("Saved at revision")
    assert client.get("line") == b"port=8081\r\n"
