"""``log``, ``diff`` and ``--at`` as processes, against a real node with TLS and users."""

import json
import os
import re
from datetime import UTC, datetime, timedelta, timezone
from types import SimpleNamespace

import pytest

from anchor.cli.parse import parse_command_line
from anchor.client import Client, Key
from anchor.conventions.rollouts import Attempt, Status, encode
from anchor.tui.live import LiveDashboard
from tests.support.cli.processes import on_terminal, run
from tests.support.cli.pty_terminal import shows
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}[+-]\d\d:\d\d"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("history") / "s", "node1")
    with running_secure_cluster(certificates, 1) as cluster:
        (node,) = cluster.nodes
        endpoint, ca = f"localhost:{node.http_port}", certificates / "ca.crt"
        token = new_token(node, "ann", "app/")["token"]
        with (
            Client(endpoint, ca=ca, token=token) as ann,
            Client(endpoint, ca=ca, token=node.token) as admin,
        ):
            first = ann.txn(then=[Key("app/flag").put("off"), Key("app/old").put("x")]).revision
            noted = datetime.now(UTC)
            steps = [
                Key("app/flag").put("on"),
                Key("app/flags").put(b"\xff"),
                Key("app/old").delete(),
            ]
            ann.txn(then=steps, message="Enable it")
            admin.put(b"odd/\x1b[2J\n\xff", "\x1b]0;x\x07", message="a\nb\x9b")
            yield SimpleNamespace(
                endpoint=endpoint, ca=str(ca), admin=admin, admin_token=node.token, token=token,
                first=first, noted=noted,
            )  # fmt: skip


@pytest.fixture
def anchor(store, monkeypatch):
    monkeypatch.setenv("ANCHOR_CA", store.ca)
    monkeypatch.setenv("ANCHOR_TOKEN", store.admin_token)

    def call(*words, token=store.admin_token, **environ):
        words = *map(str, words), "--endpoints", store.endpoint
        result = run(*words, ANCHOR_CA=store.ca, ANCHOR_TOKEN=token, **environ)
        return result.returncode, result.stdout.decode(), result.stderr.decode()

    return call


def objects(result):
    code, output, errors = result
    assert (code, errors) == (0, "")
    return [json.loads(line) for line in output.splitlines()]


def test_log_prints_columns_whose_time_is_a_point(anchor, store):
    code, output, errors = anchor("log", "app/", "--since", "1h")
    assert (code, errors) == (0, "")
    assert re.sub(TIME, "T", output).splitlines() == [
        f"{store.first}  T  ann  put     app/flag",
        f"{store.first}  T  ann  put     app/old",
        f"{store.first + 1}  T  ann  put     app/flag  # Enable it",
        f"{store.first + 1}  T  ann  put     app/flags",
        f"{store.first + 1}  T  ann  delete  app/old",
    ]
    assert anchor("get", "app/flag", "--at", re.findall(TIME, output)[-1]) == (0, "on", "")
    with_values = anchor("log", "app/flag", "--exact", "--values", "--limit", 1)[1]
    assert with_values.splitlines()[1:] == ["    -off", "    +on"]


def test_log_prints_one_json_object_per_change(anchor, store):
    changes = objects(anchor("log", "app/", "--json"))
    assert [list(each) for each in changes[:2]] == [
        ["revision", "time", "author", "type", "key"]
    ] * 2
    assert datetime.fromisoformat(changes[2]["time"]) > store.noted
    assert [each.get("message") for each in changes] == [None] * 2 + ["Enable it"] * 3
    assert objects(anchor("log", "app/", "--json", "--until", store.first)) == changes[:2]
    (change,) = objects(anchor("log", "app/flags", "--json", "--values", "--since", store.first))
    assert (change["value"], change["encoding"]) == ("/w==", "base64")


def keys_in(output):
    return [line.split()[5] for line in output.splitlines()]


def test_log_finds_the_newest_changes_of_one_author(anchor):
    code, output, _ = anchor("log", "--author", "ann", "--limit", 2)
    assert (code, keys_in(output)) == (0, ["app/flags", "app/old"])
    everything = objects(anchor("log", "--json", "--values"))
    of_ann = [each for each in everything if each["author"] == "ann"]
    assert 0 < len(of_ann) < len(everything)
    assert (
        objects(anchor("log", "--json", "--values", "--author", "ann", "--limit", 4)) == of_ann[1:]
    )
    assert anchor("log", "--author", "an") == (0, "", "")


@pytest.mark.parametrize("prefix", ["shop/", "rollouts/"])
def test_log_hides_the_records_of_rollouts_and_jobs_but_no_similar_keys(anchor, store, prefix):
    admin, some_id = store.admin, "0123456789abcdef"
    similar = [
        f"{prefix}inventory/hosts/db:5432",
        f"{prefix}queue/attempts/{some_id}",
        f"{prefix}game/turn/{some_id}",
        f"{prefix}game.ticks",
        f"{prefix}web/hosts/README",
    ]
    for key in similar:
        admin.put(key, '{"host": "db"}')
    admin.put(f"{prefix}web/hosts/web1:/a", encode(Status("web1:/a")))
    admin.put(f"{prefix}web/attempts/{some_id}", encode(Attempt(some_id)))
    admin.delete(f"{prefix}web/attempts/{some_id}")
    admin.put(f"{prefix}web/turn/{some_id}", "", ttl=600)
    with admin.ticks(f"{prefix}nightly", every=1) as ticks:
        next(ticks)

    everything = [each["key"] for each in objects(anchor("log", prefix, "--json"))]
    assert len(everything) >= len(similar) + 5
    assert keys_in(anchor("log", prefix, "--records")[1]) == everything
    assert keys_in(anchor("log", everything[-1], "--exact")[1])[-1] == everything[-1]
    _, output, errors = anchor("log", prefix)
    if prefix == "rollouts/":
        assert (keys_in(output), errors) == (everything, "")
    else:
        assert (keys_in(output), "--records shows them" in errors) == (similar, True)
        assert keys_in(anchor("log", prefix, "--limit", 2)[1]) == similar[-2:]


def test_diff_prints_line_diffs_or_json(anchor, store):
    expected = "changed app/flag\n-off\n+on\nadded app/flags\n+(binary, 1 byte: ff)\n"
    assert anchor("diff", "app/", "--from", store.first) == (
        0,
        expected + "removed app/old\n-x\n",
        "",
    )
    assert anchor("diff", "app/", "--from", "1h", "--to", store.first)[1].count("added") == 2
    (one,) = objects(anchor("diff", "app/flag", "--exact", "--from", store.first, "--json"))
    assert (one["type"], one["old"]["value"], one["new"]["value"]) == ("changed", "off", "on")


def test_diff_can_leave_out_the_values(anchor, store):
    words = "diff", "app/", "--from", store.first, "--name-only"
    assert anchor(*words) == (0, "app/flag\napp/flags\napp/old\n", "")
    assert objects(anchor(*words, "--json"))[0] == {"type": "changed", "key": "app/flag"}


def test_at_reads_local_time_and_says_so_on_standard_error(anchor, store):
    local = store.noted.astimezone(timezone(timedelta(hours=5, minutes=30)))
    text = f"{local:%Y-%m-%d %H:%M:%S.%f}"
    code, output, errors = anchor("get", "app/flag", "--at", text, TZ="IST-5:30")
    assert (code, output) == (0, "off")
    assert re.fullmatch(
        rf"--at '{text}' is read as local time, {text[:19]}\S*\+05:30 \(.*Z\)\n", errors
    )
    at = "--at", store.noted.isoformat()
    assert anchor("ls", "app/", *at) == (0, "app/flag\napp/old\n", "")
    exported = objects(anchor("export", "--prefix", "app/", *at))
    assert exported == [{"key": "app/flag", "value": "off"}, {"key": "app/old", "value": "x"}]
    assert objects(anchor("get", "--prefix", "app/", *at)) == exported


def test_a_point_outside_the_history_names_the_available_range(anchor, store):
    for words in (
        ("get", "app/flag", "--at", "2d"),
        ("ls", "--at", 10**6),
        ("log", "--since", 10**6),
    ):
        code, output, errors = anchor(*words)
        assert (code, output, errors.count("\n")) == (1, "", 1)
        assert f"revisions from 1 to {store.admin.revision_at('now')} " in errors


def test_a_user_sees_only_readable_keys(anchor, store):
    for words in (("log",), ("diff", "--from", "1h")):
        code, output, errors = anchor(*words, token=store.token)
        assert (code, "app/flag" in output, "odd" in output) == (0, True, False)
        assert errors == "only the keys that you may read are shown\n"
    assert anchor("log", "odd", "--exact", token=store.token)[0] == 1


def test_a_terminal_gets_colors_but_no_stored_control_characters(store, tmp_path, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    (tmp_path / "token").write_text(store.admin_token)
    words = (
        "log",
        "odd/",
        "--values",
        "--ca",
        store.ca,
        "--token-file",
        os.fspath(tmp_path / "token"),
    )
    code, colored = on_terminal(store.endpoint, tmp_path, *words)
    plain = re.sub("\x1b\\[[0-9;]*m", "", colored)
    assert (code, plain != colored) == (0, True)
    assert plain.endswith("odd/\\x1b[2J\\n\\xff  # a\\nb\\x9b\r\n    +\\x1b]0;x\\x07\r\n")
    monkeypatch.setenv("NO_COLOR", "1")
    assert on_terminal(store.endpoint, tmp_path, *words) == (0, plain)


@pytest.mark.usefixtures("anchor")
def test_the_dashboard_follows_changes_over_tls_and_shows_their_author(store):
    store.admin.put("zone", "east")
    with LiveDashboard([store.endpoint], lambda *_: "") as live:
        shows(live, "1 of 1 voter up")
        live.dashboard.press("f4")
        shows(live, "zone")
        live.dashboard.press("G")
        shows(live, "east")
        store.admin.put("zone", "west", message="Move west")
        shows(live, "• zone", "Move west", " by admin", "AUTHOR", "east")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get a --at 03/01/2026", "--at 03/01/2026: this date is ambiguous"),
        ("get a --at 2026-03-01 09:30", "'2026-03-01 09:30'"),
        ("log --since 2026-03-01 09:30", "'2026-03-01 09:30'"),
        ("export --at=2026-03-01 09:30", "'2026-03-01 09:30'"),
        ("ls --at 1h --revision 5", "cannot be combined with --revision"),
        ("log --since 2999-01-01", "in the future"),
        ("log --exact", "--exact: requires a key"),
        ("log --limit 0", "--limit 0: must be a number"),
        ("diff app/", "--from is required"),
        ("watch a --since soon", "--since soon"),
    ],
)
def test_usage_errors(line, expected):
    errors = parse_command_line(line.split(), {}, "anchor")
    assert expected in "\n".join((*errors.lines, errors.hint))
