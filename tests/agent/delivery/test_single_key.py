"""``sync KEY --format raw`` with a real node, and a token that may read only that key."""

import json
import shlex
import subprocess
import threading
from contextlib import ExitStack, closing

import pytest

from anchor.agent.delivery.single_key import SINGLE_KEY_SUFFIX
from anchor.agent.delivery.source import Source
from anchor.client import Client
from tests.support.agent.syncing import running_sync
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

KEY, BINARY = "app.conf", bytes(range(256)) + b"\r\n"


class Site:
    """An administrator, and hosts with a restricted token."""

    def __init__(self, directory, stack):
        certificates = create_pki(directory / "secure", "node1")
        files = {"ca": certificates / "ca.crt", "token_file": certificates / "admin.token"}
        cluster = stack.enter_context(running_secure_cluster(certificates, 1))
        self.url = f"https://127.0.0.1:{cluster.nodes[0].http_port}"
        self.admin = stack.enter_context(Client(self.url, timeout=60, **files))
        grants = {"read": [{"key": KEY}, {"prefix": "rollouts/"}]}
        grants["write"] = grants["read"]
        user = self.admin.administer("POST", "/users/web/tokens", grants)
        (directory / "web.token").write_text(user["token"])
        self.access = f"--ca={files['ca']}", f"--token-file={directory}/web.token"
        self.admin_access = f"--ca={files['ca']}", f"--token-file={files['token_file']}"
        self._directory, self._stack = directory, stack

    def sync(self, *words):
        words = KEY, "--format=raw", *self.access, *words
        return self._stack.enter_context(running_sync(self.url, self._directory, *words))

    def await_rollout(self):
        words = "rollouts/a", "--wait=50s", "--min-hosts=2", "--json", *self.access
        return json.loads(run("rollout", *words, ANCHOR_ENDPOINTS=self.url).stdout)


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def test_the_file_has_the_exact_bytes_and_outlasts_the_key(site, tmp_path):
    site.admin.put(f"{KEY}.bak", "other")
    (tmp_path / "a").write_text("old")
    assert site.sync("--to=a", "--once").process.wait() == 3
    assert (tmp_path / "a").read_text() == "old"
    host = site.sync("--to=a", "--check=! grep -q bad {}", "--", "sh", "-c", "cat a >> reloads")
    host.wait_for("the key does not exist")
    host.wait_for_write(site.admin.put(KEY, BINARY))
    site.admin.put(KEY, "bad")
    host.wait_for("was rejected")
    site.admin.delete(KEY)
    host.wait_for("the key does not exist", 2)
    assert (tmp_path / "a").read_bytes() == (tmp_path / "reloads").read_bytes() == BINARY
    host.wait_for_write(site.admin.put(KEY, ""))
    assert (tmp_path / "a").read_bytes() == b""


def test_validation_stops_a_rollout_and_a_new_host_gets_the_last_good_file(site, tmp_path):
    words = "--validate", "--rollout=rollouts/a"
    site.admin.put(KEY, "a: 1")
    for name in "ab":
        site.sync(f"--to={name}.yml", *words)
    assert site.await_rollout()["state"] == "current"
    site.admin.put(KEY, "a: [")
    assert site.await_rollout()["state"] == "failed"
    site.sync("--to=c.yml", *words).wait_for("is at revision")
    assert site.sync("--to=d.yml", "--validate", "--once").process.wait() == 1
    assert [file.read_text() for file in tmp_path.glob("*.yml")] == ["a: 1"] * 3
    site.admin.put(KEY, "a: 2")
    assert site.await_rollout()["state"] == "current"
    assert [file.read_text() for file in tmp_path.glob("*.yml")] == ["a: 2"] * 3


def test_a_change_is_reported_without_polling(site):
    changed, prefixes = threading.Event(), [KEY.encode() + SINGLE_KEY_SUFFIX]
    with closing(Source(site.admin, prefixes, changed.set, pytest.fail)) as source:
        assert source.read().keys == {}
        site.admin.put(KEY, "new")
        assert changed.wait(30)
        assert source.read().keys == {b"": b"new"}


@pytest.mark.parametrize("values", [["bad"], ["bad", "bad too"]])
def test_a_rollout_and_its_advice_ignore_sibling_keys(site, tmp_path, values):
    good = site.admin.put(KEY, BINARY).revision
    site.admin.put(f"{KEY}.bak", "other")
    for name in "ab":
        site.sync(f"--to={name}", "--rollout=rollouts/a", "--check=! grep -q bad {}")
    assert [each["revision"] for each in site.await_rollout()["hosts"]] == [good, good]
    for value in values:
        bad = site.admin.put(KEY, value).revision
        sibling = site.admin.put(f"{KEY}.bak", value).revision
    report = site.await_rollout()
    assert (report["state"], report["change"]["revision"]) == ("failed", bad)
    assert (
        b"'rollouts/a' has failed"
        in run("doctor", *site.admin_access, ANCHOR_ENDPOINTS=site.url).stdout
    )

    for advice in report["change"]["commands"]:
        line = f"{shlex.join(COMMAND)} {advice}" + " --yes" * advice.startswith("undo")
        variables = environment(ANCHOR_ENDPOINTS=site.url)
        subprocess.run(["sh", "-c", line], env=variables, cwd=tmp_path, check=True)
    assert site.await_rollout()["state"] == "current"
    assert site.admin.get(KEY) == (tmp_path / "b").read_bytes() == BINARY
    assert site.admin.entry(f"{KEY}.bak").mod_revision == sibling
