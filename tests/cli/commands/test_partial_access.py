"""What the command line and the dashboard show to a user who may read only some keys."""

import json
import shlex
import subprocess
from contextlib import ExitStack
from itertools import count

import pytest

from anchor.client import Client
from anchor.conventions.rollouts import Status, encode
from anchor.conventions.text import ENCRYPTED_PREFIX
from anchor.tui.live import LiveDashboard
from tests.cli.planned_writes.keys import load
from tests.support.agent.discovery_programs import running
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cli.pty_terminal import shows
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

KEYS = ["app/a/1", "app/b/2", "one", "one-secret", "secret/3", "web/4"]
NOTE = b"only the keys that you may read"
_numbers = count()


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return create_pki(tmp_path_factory.mktemp("partial") / "secure", "node1")


@pytest.fixture(scope="module")
def admin(certificates):
    files = {"ca": certificates / "ca.crt", "token_file": certificates / "admin.token"}
    with (
        running_secure_cluster(certificates, 1) as cluster,
        Client(f"https://127.0.0.1:{cluster.nodes[0].http_port}", timeout=60, **files) as client,
    ):
        for key in KEYS:
            client.put(key, f"value of {key}")
        yield client


@pytest.fixture
def log_in(admin, certificates):
    """Creates a user who may read these keys, or prefixes if they end in a slash."""

    def create(*names, state=False):
        grants = [{"prefix" if name.endswith("/") else "key": name} for name in names]
        permissions = {"read": grants, "write": [{"prefix": "inbox/"}], "state": state}
        created = admin.administer("POST", f"/users/user{next(_numbers)}/tokens", permissions)
        return {
            "ANCHOR_ENDPOINTS": admin.endpoints[0],
            "ANCHOR_CA": str(certificates / "ca.crt"),
            "ANCHOR_TOKEN": created["token"],
        }

    return create


@pytest.mark.parametrize(
    ("grants", "prefix", "expected"),
    [
        (["app/"], [], KEYS[:2]),
        (["web/", "app/b/"], [], ["app/b/2", "web/4"]),
        (["app/", "app/a/"], [], KEYS[:2]),
        (["app/a/", "web/"], ["app/"], ["app/a/1"]),
        (["one"], [], ["one"]),
        (["one"], ["one"], ["one"]),
        (["empty/"], [], []),
    ],
)
def test_ls_lists_the_readable_keys_and_says_so(log_in, grants, prefix, expected):
    result = run("ls", *prefix, **log_in(*grants))
    assert (result.returncode, result.stdout.decode().split()) == (0, expected)
    assert result.stderr.count(NOTE) == 1


def test_ls_continues_over_pages_and_reads_the_past(admin, log_in):
    load(admin, "many/", 1001)
    revision = admin.delete_prefix("many/").revision
    user = log_in("many/", "web/")
    result = run("ls", "--at", str(revision - 1), **user)
    assert (len(set(result.stdout.split())), result.stderr.count(NOTE)) == (1002, 1)
    assert run("ls", "web/", **user).stderr == b""


@pytest.mark.parametrize("subcommand", ["ls", "locks"])
def test_a_prefix_without_any_permission_is_still_refused(log_in, subcommand):
    for result in run(subcommand, **log_in()), run(subcommand, "secret/", **log_in("app/")):
        assert (result.returncode, result.stdout) == (1, b"")
        assert b"no permission to read" in result.stderr


@pytest.mark.parametrize("line", ["locks", "locks --json", "du", "log", "diff --from 1"])
def test_other_listings_show_the_readable_part_and_say_so(admin, log_in, line):
    with admin.lock("app/job"), admin.lock("secret/job"):
        result = run(*line.split(), **log_in("app/", "web/"))
    assert (result.returncode, NOTE in result.stderr, b"app/" in result.stdout) == (0, True, True)
    assert b"secret" not in result.stdout


def test_the_permission_for_one_lock_suffices_to_see_that_it_is_free(log_in):
    result = run("locks", "nightly", "--json", **log_in("nightly/"))
    assert (result.returncode, json.loads(result.stdout)) == (0, {"locks": []})


@pytest.mark.parametrize("line", ["export", "export out", "snapshot save out", "get --prefix ''"])
def test_a_copy_of_the_data_is_never_partial(log_in, tmp_path, line):
    result = run(*shlex.split(line), cwd=tmp_path, **log_in("app/"))
    assert (result.returncode, result.stdout, list(tmp_path.iterdir())) == (1, b"", [])
    assert b"forbidden" in result.stderr


def test_the_command_of_a_watch_inherits_endpoints_and_credentials(log_in, tmp_path):
    user = log_in("app/")
    (tmp_path / "token").write_text(user["ANCHOR_TOKEN"])
    flags = "--endpoints", user["ANCHOR_ENDPOINTS"], "--ca", user["ANCHOR_CA"], "--token-file"
    output = tmp_path / "output"
    script = f"{shlex.join(COMMAND)} get app/a/1 >{output}; kill $WATCH"
    watch = shlex.join([*COMMAND, "watch", "app/a/1", *flags, str(tmp_path / "token")])
    line = f"export WATCH=$$; exec {watch} -- sh -c {shlex.quote(script)}"
    subprocess.run(["sh", "-c", line], env=environment(), timeout=60, check=False)
    assert output.read_text() == "value of app/a/1"


@pytest.mark.parametrize("state", [False, True])
def test_the_dashboard_shows_and_follows_the_readable_part(admin, log_in, monkeypatch, state):
    for name, value in log_in("app/a/", "one", "new/", state=state).items():
        monkeypatch.setenv(name, value)
    admin.put("one", "earlier")
    admin.put("one", "current")
    with LiveDashboard(list(admin.endpoints), lambda *_: "") as live:

        def press(*keys):
            for key in keys:
                live.dashboard.press(key)

        press("f4")
        screen = shows(live, "app/", "one")
        assert ("secret" in screen, "web/" in screen) == (False, False)
        with admin.lock("new/job", value="ann"), admin.lock("secret/job"):
            shows(live, "new/")
            press("f6")
            assert "secret" not in shows(live, "new/job", "held by  ann")
        press("f4", "j", "j")  # the last row
        shows(live, "current", "earlier")
        press("enter")
        admin.delete("one")
        shows(live, "deleted at revision")
        admin.put("one", "again")
        press(*":ls ap", "tab")
        shows(live, "ls app/")
        press("esc", *":ls secret/", "enter")
        shows(live, "KEYS  secret/", "forbidden")
        press(*":du", "enter")
        assert "secret" not in shows(live, "only the keys that you may read", "app/")


def test_rollout_lists_the_rollouts_that_the_user_may_read(admin, log_in, certificates, tmp_path):
    user = log_in("rollouts/web/", "web/")
    host = user | {"ANCHOR_TOKEN": (certificates / "admin.token").read_text().strip()}
    for name in "web", "secret":
        sync = [*COMMAND, "sync", f"{name}/", f"--to={name}.json", f"--rollout=rollouts/{name}"]
        with running(sync, tmp_path, **host) as process:
            assert run("rollout", f"rollouts/{name}", "--wait=50s", **host).returncode == 0
            process.terminate()
            process.wait()
    some, denied = run("rollout", "--json", **user), run("rollout", **log_in("web/"))
    admin.delete_prefix("rollouts/")
    assert [each["name"] for each in json.loads(some.stdout)["rollouts"]] == ["rollouts/web"]
    assert NOTE in some.stderr
    assert (denied.returncode, b"forbidden" in denied.stderr) == (1, True)


def test_services_notes_the_restriction_once(log_in):
    user = log_in("services/web/", "instance-states/services/web/")
    assert run("services", **user).stderr.count(NOTE) == 1


def test_services_shows_the_instances_that_the_user_may_read(admin, log_in):
    keys = "services/db/1", "services/web/1"
    for key in keys:
        admin.put(key, '{"Addr": "h:80"}')
    user = log_in("services/web/")
    some, denied = run("services", "--json", **user), run("services", "db", **user)
    for key in keys:
        admin.delete(key)
    assert [each["service"] for each in json.loads(some.stdout)["instances"]] == ["web"]
    assert NOTE in some.stderr
    assert (denied.returncode, b"forbidden" in denied.stderr) == (1, True)


def test_the_dashboard_shows_the_readable_services_and_matches(admin, log_in, monkeypatch):
    for name, value in log_in("services/open/", "rollouts/open/").items():
        monkeypatch.setenv(name, value)
    address = '{"host": "127.0.0.1", "port": 80}'
    keys = {"services/open/first": address, "services/closed/first": address}
    keys["rollouts/open/hosts/a"] = encode(Status("a", prefixes={"secret/": "digest"}))
    with ExitStack() as stack, LiveDashboard(list(admin.endpoints), lambda *_: "") as live:
        for key, value in keys.items():
            admin.put(key, value)
            stack.callback(admin.delete, key)
        live.dashboard.press("f8")
        warning = "You may not read all of services/, instance-states/services/, rollouts/"
        assert "closed" not in shows(live, warning, "1/1", "rollouts/open  unknown")
        live.dashboard.press("f4")
        for key in "/first":
            live.dashboard.press(key)
        assert "closed" not in shows(live, "services/open/first")


def test_the_guard_of_encrypted_values_covers_only_readable_keys(admin, log_in):
    lines = b"".join(b'{"key":"inbox/%d","value":"v"}\n' % number for number in range(300))
    commands = [
        (("put", "inbox/0"), b"v"),
        (("txn",), b'{"then": [{"put": "inbox/0", "value": "v"}]}'),
        (("import", "-"), lines),
    ]
    reader, writer = log_in("inbox/0"), log_in()
    for words, content in commands:
        admin.put("inbox/0", ENCRYPTED_PREFIX + b"Cg==")
        assert run(*words, stdin=content, **reader).returncode == 4
        assert run(*words, stdin=content, **writer).returncode == 0
        assert admin.get("inbox/0") == b"v"
    admin.delete_prefix("inbox/")
