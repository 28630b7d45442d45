"""``sync`` with a real node, real commands and nginx."""

import json
import os
import re
import signal
import subprocess
import urllib.request
from functools import partial
from pathlib import Path

import pytest

from anchor.agent.delivery.source import Source
from anchor.client import Client, Key
from tests.support.agent.syncing import RECORD, as_text, running_sync, text_of, wait_for_text
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster.processes import is_running, running_cluster, wait_until_gone
from tests.support.ports import free_ports
from tests.support.programs.debian import require_packages
from tests.support.programs.proxies import NGINX, is_listening
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

HANG = "sleep 600 & echo $! > pid.new; mv pid.new pid; wait"


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.nodes[0].url


@pytest.fixture
def client(url):
    with Client(url, timeout=60) as connected:
        yield connected
        for each in connected.keys().entries:
            connected.delete(each.key)


@pytest.fixture
def sync(url, tmp_path):
    return partial(running_sync, url, tmp_path, "app/")


@pytest.fixture
def once(url, tmp_path):
    def run_once(*words):
        result = run("sync", f"--endpoints={url}", "app/", "--once", *words, cwd=tmp_path)
        return result.returncode, result.stderr.decode()

    return run_once


def hung_process(directory):
    return int(eventually("the command runs", lambda: text_of(directory / "pid")))


def test_folders_alone_do_not_empty_a_file(once, client, tmp_path):
    (tmp_path / "a.env").write_text("old")
    client.put("app/", "")
    assert (once("--to=a.env")[0], text_of(tmp_path / "a.env")) == (1, "old")
    assert once("--to=a.properties")[0] == 0


def test_a_list_that_becomes_a_string_is_mentioned(once, client, tmp_path):
    client.put("app/hosts", "[]")
    assert once("--to=a.toml")[1].count("--typed") == 1
    assert "--typed" not in once("--to=a.toml", "--typed")[1]
    assert text_of(tmp_path / "a.toml") == "hosts = []\n"


def test_once_writes_the_format_of_the_name_and_repeats_nothing(once, client, tmp_path):
    client.txn(then=[Key("app/db/pool").put("5"), Key("app/v").put("a"), Key("own/v").put("b")])
    words = "own/", "--to=a.json", "--typed", "--mode=640", "--", "sh", "-c", "echo >> reloads"
    assert once(*words)[0] == 0
    before = (tmp_path / "a.json").stat()
    assert once(*words) == (0, "")
    assert (tmp_path / "a.json").stat().st_ctime_ns == before.st_ctime_ns
    assert before.st_mode & 0o777 == 0o640
    assert json.loads(text_of(tmp_path / "a.json")) == {"db": {"pool": 5}, "v": "b"}
    assert text_of(tmp_path / "reloads") == "\n"
    assert {each.name for each in tmp_path.iterdir()} == {"a.json", "reloads"}


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ((), 2, "--to: is required"),
        (("--to=a.conf",), 2, "add --format or --template"),
        (("--to=a", "--format=raw", "--typed"), 2, "writes the exact value"),
        (("--to=a.ini", "--format=ini"), 2, "sync KEY --format raw"),
        (("--to=a", "--template=t", "--format=env"), 2, "cannot be combined"),
        (("--to=t", "--template=./t"), 2, "would overwrite the template"),
        (("own", "--to=a.env"), 2, "put -- before it; if it is a prefix, end it with /"),
        (("--to=a", "--format=raw"), 2, "not a prefix"),
        (("--to=a.json", "--keep-case"), 2, "requires --format env"),
        (("--to=-", "--format=dir"), 2, "name a directory"),
        (("--to=-", "--format=env", "--check=false"), 1, "remove --check"),
        (("--to=a.env", "--mode=rw"), 2, "octal"),
        (("--to=a", "--template=absent.j2"), 1, "absent.j2"),
        (("--to=absent/a.env",), 1, "create its directory"),
        (("--to=.", "--format=env"), 1, "not a regular file"),
        (("--to=a.env", "--check=exit 9"), 1, "the check exited with 9"),
        (("--to=a.env", "--", "./absent"), 1, "./absent cannot be started"),
        (("--to=a.env", "--", "echo reload shop"), 1, "remove its quotes"),
    ],
)
def test_a_failure_has_a_reason_and_an_exit_code(once, client, words, code, message):
    client.put("app/v", "1")
    result = once(*words)
    assert (result[0], message in result[1]) == (code, True), result


def test_a_preview_prints_what_export_does_and_writes_no_file(url, client, tmp_path):
    options = f"--endpoints={url}", "--format=env", "--keep-case"
    preview = partial(run, "sync", "app/", "--to", "-", *options, cwd=tmp_path)
    assert (preview().returncode, preview("--once").returncode) == (2, 3)
    client.put("app/TF_VAR/region", "eu")
    exported = run("export", "--prefix=app/", *options)
    assert preview("--once").stdout == exported.stdout == b"TF_VAR_region=eu\n"
    assert not [*tmp_path.iterdir()]


def test_no_keys_are_written_only_if_that_is_allowed(once, tmp_path):
    (tmp_path / "a.json").write_text("old")
    assert (once("--to=a.json")[0], text_of(tmp_path / "a.json")) == (3, "old")
    assert once("--to=a.json", "--allow-empty")[0] == 0
    assert json.loads(text_of(tmp_path / "a.json")) == {}


def test_the_last_good_file_stays_and_sync_says_why(sync, client, tmp_path):
    first = client.put("app/v", "1")
    with sync(*as_text(tmp_path), "--check=! grep -q secret {}", *RECORD) as process:
        process.wait_for_write(first)
        for change, reason in (
            (Key("app/v").put("secret"), "the check exited with 1"),
            (Key("app/v").delete(), "there are no keys"),
            (Key("app/other").put(""), "app.j2"),
        ):
            client.txn(then=[change])
            process.wait_for(reason)
            assert text_of(tmp_path / "app.txt") == "1\n"
        process.wait_for_write(client.put("app/v", "2"))
        assert process.errors.count("the prefix 'app/' has lost all its keys") == 1
        assert "secret" not in process.errors
    assert text_of(tmp_path / "reloads") == "1\n2\n"


def test_a_value_that_dotenv_misreads_needs_an_explicit_format(sync, once, client, tmp_path):
    first = client.put("app/v", "it's")
    with sync("--to=.env", "--keep-case") as process:
        process.wait_for_write(first)
        client.put("app/v", "secret's$5")
        process.wait_for("pass --format env if a shell or systemd reads the file")
        assert text_of(tmp_path / ".env") == 'v="it\'s"\n'
        assert "the key 'app/v'" in process.errors
        assert "secret" not in process.errors
        assert once("--to=a.env")[0] == 1
        assert once("--to=a.env", "--format=env")[0] == 0
        assert text_of(tmp_path / "a.env") == 'V="secret\'s\\$5"\n'
        process.wait_for_write(client.put("app/v", "2"))


def test_a_dollar_sign_that_bundlers_expand_is_named_once(sync, once, client, tmp_path):
    client.put("app/price", "5$ or $-1")
    first = client.put("app/password", "Xk9$mP2vQ")
    with sync("--to=.env") as process:
        process.wait_for_write(first)
        process.wait_for_write(client.put("app/hash", "$2b$12"))
        process.wait_for_write(client.put("app/escaped", r"a\$ b"))
        named = re.findall(r"misread the \$ in (.*), because .* use exec", process.errors)
        assert named == ["'app/password'", "'app/hash'", "'app/escaped'"]
        assert "mP2vQ" not in process.errors
    assert "PASSWORD='Xk9$mP2vQ'\n" in text_of(tmp_path / ".env")
    assert "Next.js" in once("--to=.env.local", "--format=env")[1]
    assert "Next.js" not in once("--to=unit.env", "--format=env")[1] + once("--to=a.json")[1]


def test_the_candidate_is_quoted_has_the_suffix_and_is_hidden(once, client, tmp_path):
    client.put("app/v", "1")
    directory = tmp_path / "it's $(a) b"
    directory.mkdir()
    check = """grep -q V= {} "{}" && test -f '{}' && basename {} > name && ls it* > visible"""
    assert once(f"--to={directory}/a.env", f"--check={check}")[0] == 0
    assert text_of(tmp_path / "name").endswith(".a.env\n")
    assert text_of(tmp_path / "visible") == ""
    assert [each.name for each in directory.iterdir()] == ["a.env"]


def test_constant_changes_are_delivered_in_batches_of_one_revision(sync, client, tmp_path):
    written = 0

    def write_and_count():
        nonlocal written
        written += 1
        client.txn(then=[Key("app/a").put(f"{written} "), Key("own/b").put(f"{written}\n")])
        return (text_of(tmp_path / "reloads") or "").count("\n") >= 2

    with sync("own/", "--to=d/", "--", "sh", "-c", "cat d/a d/b >> reloads"):
        eventually("two reloads have run", write_and_count, poll_seconds=0.005)
        wait_for_text(tmp_path / "d/b", f"{written}\n")
    pairs = [line.split() for line in text_of(tmp_path / "reloads").splitlines()]
    assert all(len(set(pair)) == 1 for pair in pairs)
    assert len(pairs) < written / 2


def test_unchanged_prefixes_are_not_read_again(client):
    client.txn(then=[Key("app/a").put("1"), Key("own/a").put("2")])
    source = Source(client, [b"app/", b"own/"], lambda: None, print)
    assert source.read() is source.read()
    assert (source.has_changed_within(600), source.has_changed_within(-600)) == (True, False)
    client.delete("own/a")
    eventually("the deletion is read", lambda: source.read().keys == {b"a": b"1"})


def test_changes_during_a_reload_give_one_more(sync, client, tmp_path):
    client.put("app/v", "0")
    script = "cat app.txt >> reloads; until test -e go; do sleep 0.02; done"
    with sync(*as_text(tmp_path), "--", "sh", "-c", script) as process:
        wait_for_text(tmp_path / "reloads", "0\n")
        writes = [client.put("app/v", str(number)) for number in range(1, 21)]
        (tmp_path / "go").touch()
        process.wait_for_write(writes[-1])
    assert text_of(tmp_path / "reloads") == "0\n20\n"


def test_a_directory_is_checked_whole_and_follows_deletions(once, client, tmp_path):
    client.txn(then=[Key("app/a").put("1"), Key("app/b/c").put("2")])
    (tmp_path / "d").mkdir()
    (tmp_path / "d/theirs").touch()
    words = "--to=d", "--check=test -f {}/a"
    assert once(*words)[0] == 0
    assert text_of(tmp_path / "d/b/c") == "2"
    client.delete("app/b/c")
    assert once(*words)[0] == 0
    client.txn(then=[Key("app/a").delete(), Key("app/x").put("")])
    assert once(*words)[0] == once("--to=d", "--check=test -f d/a")[0] == 1
    assert {each.name for each in (tmp_path / "d").iterdir()} == {"a", "theirs"}


def test_the_candidate_of_a_private_directory_is_private(once, client, tmp_path):
    client.put("app/v", "secret")
    (tmp_path / "d").mkdir(0o700)
    assert once("--to=d", "--mode=644", "--check=ls -ld {} | grep ^drwx------")[0] == 0


@pytest.mark.parametrize("words", [("--", "test", "-e", "go"), ("--check=test -e go",)])
def test_a_failed_reload_or_check_is_retried(sync, client, tmp_path, words):
    write = client.put("app/v", "1")
    with sync("--to=a.env", *words) as process:
        process.wait_for("exited with 1")
        (tmp_path / "go").touch()
        process.wait_for_write(write)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_an_interrupted_reload_ends_and_runs_at_the_next_start(
    sync, once, client, tmp_path, number
):
    client.put("app/v", "1")
    with sync(*as_text(tmp_path), "--", "sh", "-c", HANG) as running:
        hung = hung_process(tmp_path)
        code, errors = once("--to=app.txt", "--format=env")
        assert (code, "another sync writes this destination" in errors) == (1, True)
        running.process.send_signal(number)
        assert running.process.wait(60) == -number
        assert running.errors == ""
    wait_until_gone([hung])
    assert once(*as_text(tmp_path), *RECORD)[0] == once(*as_text(tmp_path), *RECORD)[0] == 0
    assert text_of(tmp_path / "reloads") == "1\n"
    assert list(tmp_path.glob(".*")) == []


@pytest.mark.parametrize("obstacle", ["no keys", "rejected keys", "no cluster"])
def test_an_owed_reload_does_not_wait_for_good_keys(url, once, client, tmp_path, obstacle):
    client.put("app/v", "1")
    assert once("--to=d/", "--", "false")[0] == 1
    client.txn(then=[Key("app/v").delete() if obstacle == "no keys" else Key("app/v").put("2")])
    endpoint = f"127.0.0.1:{free_ports(1)[0]}" if obstacle == "no cluster" else url
    words = "app/", "--to=d/", "--check=false {}", "--", "cp", "d/v", "loaded"
    with running_sync(endpoint, tmp_path, *words) as process:
        reasons = {"no keys": "there are no keys", "rejected keys": "was rejected"}
        process.wait_for(reasons.get(obstacle, endpoint))
        assert text_of(tmp_path / "loaded") == "1"
    client.txn(then=[Key("app/v").delete(), Key("app/w").put("")])
    assert once("--to=d/")[0] == 0
    assert [each.name for each in (tmp_path / "d").iterdir()] == ["w"]


def test_content_whose_check_was_killed_is_taken_back_without_a_cluster(sync, client, tmp_path):
    client.put("app/v", "unchecked")
    (tmp_path / "a.env").write_text("old")
    with sync("--to=a.env", f"--check={HANG}"):
        hung_process(tmp_path)
        assert "unchecked" in text_of(tmp_path / "a.env")
    nowhere = f"--endpoints=127.0.0.1:{free_ports(1)[0]}", "--timeout=100ms"
    assert run("sync", "app/", "--to=a.env", "--once", *nowhere, cwd=tmp_path).returncode == 7
    assert text_of(tmp_path / "a.env") == "old"


@pytest.mark.parametrize("to", ["app.txt", "d/"])
def test_a_rollout_returns_to_the_confirmed_content_after_a_kill(sync, client, tmp_path, to):
    words = as_text(tmp_path) if to == "app.txt" else ("--to=d/",)
    file = "app.txt" if to == "app.txt" else "d/v"
    script = f"echo $(cat {file}) >> reloads; if grep -q bad {file}; then {HANG}; fi"
    words = *words, "--rollout=rollouts/app", "--", "sh", "-c", script
    client.put("app/v", "good")
    with sync(*words) as process:
        process.wait_for("is at revision")
        client.put("app/v", "bad")
        hung_process(tmp_path)
    for each in client.keys("rollouts/app/").entries:  # as the end of its sessions would
        if b"/attempts/" not in each.key:
            client.delete(each.key)
    with sync(*words):
        wait_for_text(tmp_path / "reloads", "good\nbad\ngood\n")


def test_a_command_has_a_time_limit_and_may_leave_a_daemon(once, client, tmp_path):
    client.put("app/v", "1")
    code, errors = once("--to=a.env", "--command-timeout=200ms", "--", "sleep", "600")
    assert (code, "more than 0.2 s (--command-timeout)" in errors) == (1, True)
    assert once("--to=a.env", "--", "sh", "-c", "sleep 600 >&- 2>&- & echo $! > pid")[0] == 0
    daemon = hung_process(tmp_path)
    assert is_running(daemon)
    os.kill(daemon, signal.SIGKILL)


def test_an_idle_sync_is_small_and_writes_no_revisions(sync, client, monkeypatch):
    monkeypatch.setenv("TEST_FORK", "0")  # a forked process has the modules of a node too
    write = client.put("app/v", "1")
    with sync("--to=a.yaml", "--", "true") as running:
        running.wait_for_write(write)
        status = Path(f"/proc/{running.process.pid}/status").read_text()
        assert int(status.partition("VmRSS:")[2].split()[0]) < 40 << 10
        running.process.terminate()
        assert running.process.wait(60) == -signal.SIGTERM
    assert client.put("app/v", "2").revision == write.revision + 1


@pytest.mark.parametrize(
    ("mount", "message"),
    [
        ("touch other d/a.env; mount --bind other d/a.env", "mount its directory instead"),
        ("mount -t tmpfs -o ro none d", "choose a writable directory"),
        ("mount -t tmpfs -o size=4k none d; echo > d/a.env", "free some space"),
    ],
)
def test_a_disk_that_refuses_the_file_is_explained(url, client, tmp_path, mount, message):
    isolated = "unshare", "--map-root-user", "--mount"
    if subprocess.run([*isolated, "true"], check=False).returncode:
        pytest.skip("needs mount namespaces")
    client.put("app/v", "1")
    (tmp_path / "d").mkdir()
    script = f'set -e; {mount}; before=$(ls -A d); ! "$@"; test "$(ls -A d)" = "$before"'
    words = "sync", f"--endpoints={url}", "app/", "--once", "--to=d/a.env", "--", "true"
    result = subprocess.run(
        [*isolated, "sh", "-c", script, "sh", *COMMAND, *words],
        cwd=tmp_path, env=environment(), capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip
    assert (result.returncode, message in result.stderr) == (0, True), result.stderr


def test_nginx_checks_an_included_file_in_place_and_reloads(sync, client, tmp_path):
    (port,) = free_ports(1)
    program = require_packages("bookworm", "nginx") / "usr/sbin/nginx"
    nginx = [str(program), "-p", str(tmp_path), "-c", "nginx.conf", "-e", "stderr"]
    configuration = NGINX.replace("master_process off;", "") % "include sites/*.conf;"
    (tmp_path / "nginx.conf").write_text(configuration)
    (tmp_path / "sites").mkdir()
    (tmp_path / "site.j2").write_text(
        "server { listen 127.0.0.1:PORT; return 200 {{ keys['v'] }}; }".replace("PORT", str(port))
    )
    site = tmp_path / "sites/site.conf"
    words = "--template=site.j2", f"--to={site}", f"--check={' '.join(nginx)} -t"

    def response():
        with urllib.request.urlopen(f"http://127.0.0.1:{port}", timeout=60) as reply:
            return reply.read()

    with subprocess.Popen(nginx) as server:
        try:
            eventually("nginx has started", lambda: text_of(tmp_path / "nginx.pid"))
            first = client.put("app/v", "one")
            with sync(*words, "--", *nginx, "-s", "reload") as process:
                process.wait_for_write(first)  # until then, the listener may be that of `nginx -t`
                eventually("nginx listens", lambda: is_listening(port))
                assert response() == b"one"
                good = site.read_text()
                client.put("app/v", "too many words")
                process.wait_for("the check exited with 1")
                wait_for_text(site, good)
                assert response() == b"one"
                client.put("app/v", "two")
                eventually("nginx serves the change", lambda: response() == b"two")
        finally:
            server.terminate()
