"""The manual's procedures for rotating a token and for replacing a dead host under TLS."""

from __future__ import annotations

import asyncio
import json
import queue
import re
import subprocess
import time
from contextlib import ExitStack

import pytest

from anchor.client import Client, Refused, aio
from anchor.client.download import open_download
from anchor.client.http import token_file
from anchor.client.http.connections import Request
from anchor.client.sync_io import Connection
from anchor.conventions.effects import Effect
from anchor.tui.model.watcher import WatchThread
from tests.support.cli import processes
from tests.support.cluster import forking
from tests.support.cluster.processes import NodeProcess
from tests.support.cluster.secure import make_secure, new_token, request_as, running_secure_cluster
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class Secret:
    """A token file that is laid out and replaced as Kubernetes does it."""

    def __init__(self, node, ca, directory):
        self.node, self.directory, self.path = node, directory, directory / "token"
        self.user = directory.name[-20:].strip("_")
        self.prefix = f"{self.user}/"
        self.endpoint = f"localhost:{node.http_port}"
        self.options = {"ca": ca, "token_file": self.path, "timeout": 30}
        self.path.symlink_to("..data/token")
        self.replace()

    def replace(self):
        self.token = new_token(self.node, self.user, self.prefix)
        version = self.directory / self.token["id"]
        version.mkdir()
        (version / "token").write_text(self.token["token"] + "\n")
        (self.directory / "..new").symlink_to(version)
        (self.directory / "..new").replace(self.directory / "..data")

    def revoke(self, token):
        assert self.node.request("DELETE", f"/tokens/{token['id']}")[0] == 200

    def rotate(self):
        old = self.token
        self.replace()
        self.revoke(old)

    def watches(self):
        """Return the number of watches of each of the user's tokens, by ID."""
        users = json.loads(self.node.request("GET", "/users?usage=true")[2])["users"]
        (tokens,) = [user["tokens"] for user in users if user["name"] == self.user]
        return {token["id"]: token["usage"]["watches"] for token in tokens}

    def client(self, **options):
        return Client(self.endpoint, **self.options | options)


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("rotation") / "s", "node1")
    with running_secure_cluster(certificates, 1) as cluster:
        yield cluster.nodes[0], certificates / "ca.crt"


@pytest.fixture
def secret(secure, tmp_path):
    return Secret(*secure, tmp_path)


def before_next_request(monkeypatch, action):
    """Run an action after the blocking client has chosen a connection, and thus a token."""
    send, actions = Connection.send_request, [action]

    def act_and_send(*arguments):
        if actions:
            actions.pop()()
        send(*arguments)

    monkeypatch.setattr(Connection, "send_request", act_and_send)


def test_requests_that_a_rotation_overtakes_are_applied_once(secret, monkeypatch):
    key = secret.prefix + "k"
    large = json.dumps({"key": key, "value": "x" * 900_000}).encode() + b"\n"
    export = Request("GET", f"/kv?prefix={key}", None, {"Accept": "application/x-ndjson"})
    with secret.client() as client:
        client.put(key, "0")
        for version, write in enumerate(
            (lambda: client.put(key, "1"), lambda: client.load(large)), 2
        ):
            before_next_request(monkeypatch, secret.rotate)
            write()
            assert client.entry(key).version == version
        before_next_request(monkeypatch, secret.rotate)
        with open_download(client, export) as download:
            assert key.encode() in download.read(1000)


@pytest.mark.parametrize("is_replaced", [True, False])
def test_an_import_continues_after_its_last_applied_line(secret, monkeypatch, is_replaced):
    keys = [f"{secret.prefix}{number:04}" for number in range(9000)]
    lines = "".join(json.dumps({"key": key, "value": "x" * 50}) + "\n" for key in keys).encode()
    with secret.client() as client:
        client.get(keys[0])
        send = Connection.send_request

        def send_in_halves(connection, request, deadline):
            monkeypatch.undo()
            sendall = connection.timed.sendall

            def interrupted(content):
                sendall(content[: len(content) // 2])
                path = f"/kv/{keys[0]}"
                eventually("it has begun", lambda: secret.node.request("GET", path)[0] == 200)
                secret.rotate() if is_replaced else secret.revoke(secret.token)
                sendall(content[len(content) // 2 :])

            connection.timed.sendall = interrupted
            send(connection, request, deadline)

        monkeypatch.setattr(Connection, "send_request", send_in_halves)
        if is_replaced:
            client.load(lines)
            assert [each.version for each in client.items(secret.prefix)] == [1] * len(keys)
        else:
            with pytest.raises(Refused, match="unauthenticated") as error:
                client.load(lines)
            assert (error.value.effect, error.value.lines_done > 0) == (Effect.PARTIAL, True)


def test_the_asyncio_client_keeps_its_lock_watch_and_configuration(secret):
    key = secret.prefix + "k"

    async def main():
        async with (
            aio.Client(secret.endpoint, **secret.options) as client,
            client.lock(secret.prefix + "lock") as lock,
            client.watch(key) as watch,
            client.config(key) as config,
        ):
            for value in (b"1", b"2"):
                secret.rotate()
                await config.wait_for(await client.put(key, value))
                assert ((await anext(watch)).value, config[""]) == (value, value)
            assert not lock.lost

    asyncio.run(main())


@pytest.mark.parametrize("content", [None, "", "anchor_half"], ids=["missing", "empty", "half"])
def test_a_request_waits_for_a_file_that_is_being_written(secret, content):
    def damage():
        if content is None:
            secret.path.resolve().unlink(missing_ok=True)
        else:
            secret.path.write_text(content)

    def sleep(_seconds):
        secret.replace()

    with secret.client(sleep=sleep) as client:
        client.put(secret.prefix, "1")
        damage()
        assert client.get(secret.prefix) == b"1"
        damage()
        secret.revoke(secret.token)
        assert client.get(secret.prefix) == b"1"


def test_a_new_client_waits_for_an_empty_file(secret, monkeypatch):
    secret.path.write_text("")
    with monkeypatch.context() as patch:
        patch.setattr(token_file.time, "sleep", lambda _: secret.replace())
        client = secret.client()
    with client:
        assert client.get(secret.prefix) is None


def test_a_revoked_token_fails(secret, monkeypatch):
    with secret.client() as client, client.watch(prefix=secret.prefix) as watch:
        secret.revoke(secret.token)
        for call in (lambda: client.put(secret.prefix, "1"), lambda: next(watch)):
            with pytest.raises(Refused, match="unauthenticated"):
                call()
        secret.path.unlink()
        monkeypatch.setattr(token_file, "UNREADABLE_SECONDS", 0)
        with pytest.raises(Refused, match="unauthenticated"):
            client.get(secret.prefix)


def test_subcommands_and_their_commands_outlast_a_rotation(secret, tmp_path):
    name = secret.prefix
    environment = processes.environment(
        ANCHOR_ENDPOINTS=secret.endpoint,
        ANCHOR_CA=str(secret.options["ca"]),
        ANCHOR_TOKEN=secret.token["token"],
    )
    show = 'echo "$ANCHOR_TOKEN$(cat "$ANCHOR_TOKEN_FILE")"'
    hold = "--", "sh", "-c", f"{show}; read _; {show}"
    with ExitStack() as stack, secret.client() as client:

        def start(subcommand, *words):
            command = [*processes.COMMAND, subcommand, "--token-file=token", *words]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            process = forking.Popen(command, cwd=tmp_path, env=environment, **pipes)
            stack.enter_context(process)
            stack.callback(process.terminate)
            return process

        def shown(process):
            return process.stdout.readline().strip()

        since = client.put(name + "k", "0").revision
        holders = [start(each, name + each, *hold) for each in ("lock", "elect")]
        cron = start("cron", name + "cron", "@every 1s", "--", "sh", "-c", show)
        runner = start("watch", name + "k", f"--since={since - 1}", "--", "sh", "-c", show)
        assert {shown(each) for each in (*holders, cron, runner)} == {secret.token["token"]}
        printer = start("watch", name + "k", f"--since={since - 1}")
        assert json.loads(shown(printer))["value"] == "0"
        waiter = start("lock", name + "lock", "--", "sh", "-c", show)
        eventually("it waits", lambda: len(list(client.items(name + "lock/"))) == 2)
        secret.rotate()
        new = secret.token["token"]
        client.put(name + "k", "1")
        assert shown(runner) == new
        changes = (line for line in map(json.loads, printer.stdout) if "key" in line)
        assert next(changes)["value"] == "1"  # a progress notification may precede it
        assert new in iter(lambda: shown(cron), "")
        for process in (*holders, waiter):
            assert (process.communicate("\n", timeout=60)[0], process.returncode) == (new + "\n", 0)
        secret.revoke(secret.token)
        assert (runner.wait(60), cron.wait(60)) == (1, 1)


def test_watches_and_waits_release_the_old_token_before_it_is_revoked(secret):
    name = secret.prefix + "app/"
    environment = processes.environment(
        ANCHOR_ENDPOINTS=secret.endpoint,
        ANCHOR_CA=str(secret.options["ca"]),
        ANCHOR_TOKEN_FILE=str(secret.path),
    )

    async def main(stack):
        def start(*words):
            command = [*processes.COMMAND, *words]
            process = stack.enter_context(forking.Popen(command, env=environment))
            stack.callback(process.terminate)
            return process

        async def await_watches(expected):
            condition = f"the watches are {expected}", lambda: secret.watches() == expected
            await asyncio.to_thread(eventually, *condition)

        async with (
            aio.Client(secret.endpoint, **secret.options) as client,
            client.lock(secret.prefix + "lock"),
            client.watch(name + "K") as watch,
        ):
            change = asyncio.ensure_future(anext(watch))
            started = [
                start("watch", name + "K"),
                start("lock", secret.prefix + "lock", "--", "true"),
            ]
            old = secret.token
            await await_watches({old["id"]: 3})
            secret.replace()
            await await_watches({old["id"]: 0, secret.token["id"]: 3})
            await client.put(name + "K", "1")
            assert (await change).value == b"1"
            assert [process.poll() for process in started] == [None, None]

    with ExitStack() as stack:
        asyncio.run(main(stack))


def test_a_watch_changes_its_token_without_losing_or_repeating_a_change(secret):
    key = secret.prefix + "k"
    with secret.client() as client, client.watch(key) as watch:
        old = secret.token
        client.put(key, "1")
        secret.replace()
        assert next(watch).value == b"1"
        moved = {old["id"]: 0, secret.token["id"]: 1}
        eventually("the watch has moved", lambda: secret.watches() == moved)
        client.put(key, "2")
        assert next(watch).value == b"2"


def test_a_wrong_token_in_the_file_does_not_end_a_watch(secret, monkeypatch):
    monkeypatch.setattr(token_file, "NEW_TOKEN_SECONDS", 0)
    key = secret.prefix + "k"
    with secret.client() as client, client.watch(key) as watch:
        client.put(key, "1")
        secret.path.write_text("anchor_wrong")
        assert next(watch).value == b"1"


def test_lock_says_that_its_token_was_revoked(secret):
    options = f"--endpoints={secret.endpoint}", f"--ca={secret.options['ca']}"
    words = "lock", secret.prefix, "--ttl=6s", *options, "--", "sh", "-c", "echo held; read _"
    environment = processes.environment(ANCHOR_TOKEN_FILE=str(secret.path))
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with forking.Popen([*processes.COMMAND, *words], env=environment, **pipes) as process:
        assert process.stdout.readline() == b"held\n"
        secret.revoke(secret.token)
        assert process.wait(60) != 0
        assert b"authentication failed" in process.stderr.read()


def test_the_dashboards_watch_resumes(secret, monkeypatch):
    monkeypatch.setenv("ANCHOR_CA", str(secret.options["ca"]))
    monkeypatch.setenv("ANCHOR_TOKEN_FILE", str(secret.path))
    key, changes = secret.prefix.encode(), queue.Queue()
    watch = WatchThread(secret.endpoint, key, lambda change, **_: changes.put(change))
    try:
        assert changes.get(timeout=60).keys is None
        secret.rotate()
        with secret.client() as client:
            client.put(key, "1")
        assert changes.get(timeout=60).keys == (key,)
    finally:
        watch.stop()


def test_a_lock_is_renewed_with_the_new_token(secret):
    with secret.client() as client, client.lock(secret.prefix + "lock", ttl=6) as lock:
        secret.rotate()
        samples = [lock.seconds_left]

        def is_renewed():
            assert not lock.lost
            samples.append(lock.seconds_left)
            return samples[-1] > samples[-2]

        eventually("the lock is renewed", is_renewed)


def test_the_manuals_rotation_and_replacement_of_a_dead_host(tmp_path):
    certificates = create_pki(tmp_path / "secure", "node1", "node2", "node3")
    with running_secure_cluster(certificates, 3) as cluster:
        first, second, dead = cluster.nodes
        variables = {
            "ANCHOR_ENDPOINTS": f"localhost:{first.http_port}",
            "ANCHOR_CA": str(certificates / "ca.crt"),
            "ANCHOR_TOKEN_FILE": str(certificates / "admin.token"),
        }

        def run(*words):
            result = processes.run(*words, **variables)
            assert result.returncode == 0, result.stderr
            return result.stdout.decode()

        old = new_token(first, "billing", "app/")
        (tmp_path / "billing.token").write_text(run("token", "new", "billing"))

        def await_listed(usage):  # A slow member's use is unknown meanwhile.
            row = rf"{old['id']} +billing +\S+ +never +{usage} +0 "
            eventually(f"it lists {usage}", lambda: re.search(row, run("token", "list")))

        await_listed(r"not since \S+Z")
        eventually(
            "it is used", lambda: request_as(second, old["token"], "GET", "/kv/app/k") == 404
        )
        await_listed(r"\S+Z from 127.0.0.1")
        run("token", "revoke", old["id"])
        as_billing = f"--token-file={tmp_path}/billing.token"
        run("put", "app/k", "kept", as_billing)

        dead.kill()
        cluster.nodes.remove(dead)
        eventually("a leader is elected", cluster.find_leader)
        listed = processes.run("token", "list", "--timeout=30s", **variables)
        assert b"the use of tokens on node3 is unknown" in listed.stderr
        assert (b"or later" in listed.stdout, b"not since" in listed.stdout) == (True, False)
        removed_after = int(time.time())
        removed = processes.run("member", "remove", "node3", "--timeout=30s", **variables)
        assert (removed.returncode, removed.stdout) == (0, b"OK\n")
        assert b"the certificate of node3 stays valid" in removed.stderr

        def known_since():
            return json.loads(run("token", "list", "--json"))["tokens"][0]["usage"]["known_since"]

        assert eventually("both members report", known_since) >= removed_after
        run("secure", "add", str(certificates), "--node=node4=127.0.0.1")
        new = NodeProcess("node4", tuple(free_ports(2)), tmp_path / "node4", [first.address])
        make_secure(new, certificates)
        cluster.nodes.append(new)
        new.start()
        cluster.wait_until_healthy()
        assert "node4" in run("members")
        assert run("get", "app/k", as_billing, f"--endpoints=127.0.0.1:{new.http_port}") == "kept"
