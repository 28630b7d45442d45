"""The manual's page on CI jobs, with an imitation of GitHub's token endpoint on loopback."""

import asyncio
import json
import os
import re
import shlex
import signal
import ssl
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest
import yaml

from anchor.client import BadCredentials, Client, Unreachable, aio
from anchor.client.config import fallback
from tests.support.cli.processes import COMMAND, environment
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster.secure import running_secure_cluster
from tests.support.docs.document import DOCUMENTS, commands_in
from tests.support.ports import free_ports
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

PAGE = DOCUMENTS["login-ci"]
SUBJECTS = {
    "github": "repo:acme@12/shop@34:ref:refs/heads/main",
    "gitlab": "project_path:acme/shop:ref_type:branch:ref:main",
}
TTL_SECONDS = 5


def yaml_block(name):
    return yaml.safe_load(re.search(rf"<!-- {name} -->\n```yaml\n(.*?)```", PAGE, re.DOTALL)[1])


GITHUB_JOB = yaml_block("github")["jobs"]["deploy"]


class TokenEndpoint(BaseHTTPRequestHandler):
    """Responds as the URL in ``ACTIONS_ID_TOKEN_REQUEST_URL`` does."""

    def do_GET(self):
        site = self.server.site
        site.requests += 1
        if self.headers["Authorization"] != "bearer of-the-job":
            self.send_error(401)
        elif site.requests == site.failing_request:
            self.send_error(503)
        else:
            (audience,) = parse_qs(urlsplit(self.path).query)["audience"]
            token = site.token("github", aud=audience, ttl=TTL_SECONDS)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"value": token}).encode())


class Site:
    """A directory in which shell commands run, as the administrator or as a job."""

    def __init__(self, directory, cluster, port):
        self.directory, self.requests, self.failing_request = directory, 0, None
        self.cluster, node = cluster, cluster.nodes[0]
        self.url, self.subjects = f"https://127.0.0.1:{port}", dict(SUBJECTS)
        self.variables = {
            "ANCHOR_ENDPOINTS": f"localhost:{node.http_port}",
            "ANCHOR_CA": str(directory / "s/ca.crt"),
            "ACTIONS_ID_TOKEN_REQUEST_URL": f"http://127.0.0.1:{port}/token?api-version=2.0",
            "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "of-the-job",
            "no_proxy": "*",
        }
        self.admin = {"ANCHOR_TOKEN_FILE": str(directory / "s/admin.token")}
        self.job = {"ANCHOR_TOKEN_COMMAND": GITHUB_JOB["env"]["ANCHOR_TOKEN_COMMAND"]}
        self.client = Client(
            self.variables["ANCHOR_ENDPOINTS"], ca=self.variables["ANCHOR_CA"],
            token=node.token, timeout=READY_SECONDS,
        )  # fmt: skip
        self.write("anchor.pyz", f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"\n').chmod(0o755)
        self.write("keys.json", json.dumps(FakeIssuer().key_set))

    def token(self, service, **claims):
        return FakeIssuer(url=f"{self.url}/{service}").token(sub=self.subjects[service], **claims)

    def trust(self, service):
        """Type the page's commands, with a loopback URL and pinned keys, so nothing is fetched."""
        add, grant = (each.text for each in commands_in(PAGE) if f" {service}" in each.text)
        self.run(re.sub(r"https://\S+", f"{self.url}/{service} --keys keys.json", add), self.admin)
        self.run(grant, self.admin)

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.with_suffix(".new").write_text(text)
        return path.with_suffix(".new").replace(path)

    def read(self, name):
        return path.read_text() if (path := self.directory / name).exists() else ""

    @contextmanager
    def running(self, line, user, log="log"):
        with (
            (self.directory / log).open("w") as output,
            subprocess.Popen(
                ["sh", "-c", line], cwd=self.directory, env=environment(**self.variables | user),
                stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True,
            ) as process,
        ):  # fmt: skip
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                print(f"$ {line}\n{self.read(log)}")

    def run(self, line, user, code=0):
        with self.running(line, user) as process:
            assert process.wait(READY_SECONDS) == code
        return self.read("log")


@pytest.fixture
def site(tmp_path):
    with (
        running_secure_cluster(create_pki(tmp_path / "s", "node1"), 1) as cluster,
        ThreadingHTTPServer(("127.0.0.1", 0), TokenEndpoint) as server,
    ):
        server.site = site = Site(tmp_path, cluster, server.server_port)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            with site.client:
                site.trust("github")
                yield site
        finally:
            server.shutdown()


HOST = (
    "./anchor.pyz sync shop/ --to shop.json --rollout rollouts/shop -- "
    "sh -c 'touch applied; while test -e slow; do sleep 0.1; done'"
)


def test_github_job_outlasts_its_tokens(site):
    site.client.put("shop/pool", "10")
    site.write("config/pool", "50")
    site.failing_request = 1
    load, wait = (step["run"] for step in GITHUB_JOB["steps"][1:])
    with site.running(HOST, site.admin, "host.log"):
        eventually("the host has started", (site.directory / "applied").exists)
        site.run(wait, site.admin)
        slow = site.write("slow", "")
        site.run(load, site.job)
        before = site.requests
        with site.running(wait, site.job) as job:
            eventually("two tokens have expired", lambda: site.requests >= before + 3)
            assert job.poll() is None
            slow.unlink()
            assert job.wait(READY_SECONDS) == 0
        assert not re.search("token|auth|warning", site.read("log"))
    assert "50" in site.read("shop.json")
    assert f"github:{SUBJECTS['github']}" in site.run("./anchor.pyz log shop/pool", site.admin)

    site.subjects["github"] = "repo:other@56/shop@78:ref:refs/heads/main"
    assert f"github:{site.subjects['github']}" in site.run(load, site.job, code=1)
    unauthorized = site.job | {"ACTIONS_ID_TOKEN_REQUEST_TOKEN": ""}
    error = site.run(load, unauthorized, code=1)
    assert re.search("token command (printed nothing|failed)", error)  # by the version of jq


def test_a_failing_token_command_is_an_outage_and_a_rejected_token_a_denial(site):
    site.client.put("shop/pool", "10")
    line = "exec ./anchor.pyz exec shop/ --cache cache {} -- sh -c 'echo pool=$POOL; {}'"
    once = line.format("--timeout 5s", "")  # longer than exec waits for a silent cluster
    site.run(once, site.admin)
    site.client.put("shop/pool", "20")
    for command in ("exit 7", "true"):  # A pipeline hides the exit code of curl.
        output = site.run(once, {"ANCHOR_TOKEN_COMMAND": command})
        assert re.search("the token command.*pool=10", output, re.DOTALL)
    for command in ("echo revoked", "mkdir once && echo revoked"):
        assert "may not use its cache" in site.run(once, {"ANCHOR_TOKEN_COMMAND": command}, code=1)
    assert "may not use its cache" in site.run(once, {"ANCHOR_TOKEN_FILE": "absent"}, code=1)

    login = {"ANCHOR_TOKEN_COMMAND": "cat token"}
    with site.running(line.format("--restart", "exec sleep 60"), login) as process:
        eventually("it starts from the cache", lambda: "pool=10" in site.read("log"))
        site.write("token", site.read("s/admin.token"))
        eventually("it gets the newest keys", lambda: "pool=20" in site.read("log"))
        process.terminate()
        process.wait(READY_SECONDS)


def test_a_configuration_starts_from_its_cache_until_the_token_command_works(site):
    site.client.put("shop/pool", "10")
    cache, command = site.directory / "cache", f"cat {site.directory}/token"
    site.client.config("shop/", cache=cache).close()
    site.client.put("shop/pool", "20")
    endpoint, ca = site.variables["ANCHOR_ENDPOINTS"], site.variables["ANCHOR_CA"]
    with (
        Client(endpoint, ca=ca, token_command=command) as client,
        client.config("shop/", cache=cache) as config,
    ):
        assert config["pool"] == b"10"
        site.write("token", site.read("s/admin.token"))
        eventually("it gets the newest keys", lambda: config["pool"] == b"20")


# A program takes a cluster that is slow to respond for an outage, and starts from its cache.
PATIENT_PROGRAM = f"""
import runpy
from anchor.client.config import fallback

fallback.RESPONSE_SECONDS = {READY_SECONDS}
runpy.run_module("anchor", run_name="__main__")
"""


def test_a_mistyped_token_command_is_fatal_except_in_an_outage(site, monkeypatch):
    site.client.put("shop/pool", "10")
    site.write("patient.py", PATIENT_PROGRAM)
    words = "exec shop/ --cache cache {} -- sh -c 'echo pool=$POOL'"
    line = f"exec {shlex.quote(sys.executable)} patient.py {words}"
    site.run(line.format(""), site.admin)
    site.client.config("shop/", cache=(cache := site.directory / "keys")).close()
    site.client.put("shop/pool", "20")
    (closed,) = free_ports(1)
    endpoints = f"127.0.0.1:{closed},{site.variables['ANCHOR_ENDPOINTS']}"
    missing = {"ANCHOR_TOKEN_COMMAND": "no-such-login", "ANCHOR_ENDPOINTS": endpoints}
    not_executable = {"ANCHOR_TOKEN_COMMAND": "./keys.json"}
    options = {"ca": site.variables["ANCHOR_CA"], "token_command": "no-such-login"}

    def blocking_pool():
        with Client(endpoints, **options) as client, client.config("shop/", cache=cache) as config:
            return config["pool"]

    async def asyncio_pool():
        async with (
            aio.Client(endpoints, **options) as client,
            client.config("shop/", cache=cache) as config,
        ):
            return config["pool"]

    for flags, user, reason in (
        ("", missing, "was not found"),
        ("--consistency stale", not_executable, "is not executable"),
    ):
        output = site.run(line.format(flags), user, code=1)
        assert reason in output
        assert "pool=" not in output
    with site.running(line.format("--restart"), missing):
        eventually("it does not start", lambda: "the command is not running" in site.read("log"))
        assert "pool=" not in site.read("log")
    with monkeypatch.context() as patch:
        patch.setattr(fallback, "RESPONSE_SECONDS", READY_SECONDS)
        for pool in (blocking_pool, lambda: asyncio.run(asyncio_pool())):
            with pytest.raises(BadCredentials, match="was not found"):
                pool()

    site.cluster.kill_all()
    with site.running(f"exec ./anchor.pyz {words.format('')}", missing) as process:
        assert blocking_pool() == b"10"
        assert (process.wait(READY_SECONDS), "pool=10" in site.read("log")) == (0, True)


@pytest.mark.parametrize(("status", "error"), [(503, Unreachable), (401, BadCredentials)])
def test_a_proxy_without_a_ready_node_is_an_outage_for_a_mistyped_command(
    tmp_path, monkeypatch, status, error
):
    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.add(self.path.partition("?")[0])
            self.send_error(status)

    # ``patience`` ends the retries, and must not cut an attempt short.
    monkeypatch.setattr("anchor.client.core.retry.CONNECT_SECONDS", READY_SECONDS)
    paths, pki = set(), create_pki(tmp_path / "s", "node1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pki / "node1/node.crt", pki / "node1/node.key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        endpoint = f"localhost:{server.server_port}"
        options = {"ca": pki / "ca.crt", "token_command": "no-such-login"}
        try:
            with (
                Client(endpoint, patience=1, **options) as client,
                pytest.raises(error, match="was not found"),
            ):
                client.put("k", "v")
        finally:
            server.shutdown()
    assert paths == {"/readyz"}


@pytest.mark.extended
def test_gitlab_job(site):
    site.trust("gitlab")
    site.write("config/pool", "50")
    job = yaml_block("gitlab")["deploy"]
    tokens = {name: site.token("gitlab", **claims) for name, claims in job["id_tokens"].items()}
    with site.running(HOST, site.admin, "host.log"):
        site.run(job["script"][0], tokens)
        eventually("the host has started", (site.directory / "applied").exists)
        site.run(job["script"][1], tokens)


@pytest.mark.extended
def test_person_answers_a_prompt_slowly_while_a_value_is_piped(site):
    token = site.token("github")
    login = f"printf 'Password: ' >&2; read word; test $word = sesame && echo {token}"
    line = f"echo piped | {shlex.join(COMMAND)} put shop/k --timeout 3s"
    shell = ["setsid", "--wait", "--ctty", "sh", "-c"]
    with Terminal(line, command=shell, **site.variables, ANCHOR_TOKEN_COMMAND=login) as terminal:
        terminal.shows("Password:", READY_SECONDS)
        time.sleep(4)  # longer than the timeout
        terminal.type("sesame\n")
        assert terminal.end() == 0, terminal.text
    assert site.client.get("shop/k").strip() == b"piped"


@pytest.mark.extended
@pytest.mark.parametrize("source", ["command", "file"])
def test_long_running_subcommands_outlast_their_tokens(site, source):
    grants = " ".join(
        f"--read {each} --write {each}" for each in ("jobs/", "services/", "instance-states/")
    )
    site.run(f"./anchor.pyz user grant github:{SUBJECTS['github']} {grants}", site.admin)
    user = site.job if source == "command" else {"ANCHOR_TOKEN_FILE": "token"}
    lines = {
        "watch": "watch shop/ --prefix",
        "sync": "sync shop/ --to shop.json",
        "exec": "exec shop/ --restart -- sh -c 'echo $N > seen; exec sleep 600'",
        "lock": "lock jobs/a --ttl 10s -- sleep 600",
        "waiter": "lock jobs/a --ttl 10s -- sleep 600",
        "register": "register web 127.0.0.1:1 --ttl 10s",
        "rollout": "rollout rollouts/shop --wait 10m --min-hosts 1",
    }
    number = 0

    def step():
        nonlocal number
        site.write("token", site.token("github", ttl=TTL_SECONDS))
        site.client.put("shop/n", f"v{(number := number + 1)}.")
        time.sleep(0.2)

    def leases():
        found = [*site.client.items("jobs/"), *site.client.items("services/")]
        return [(each.key, each.create_revision) for each in found]

    step()
    with ExitStack() as stack:
        processes = [
            stack.enter_context(site.running(f"exec ./anchor.pyz {line}", user, f"{name}.log"))
            for name, line in lines.items()
        ]
        eventually("all run", lambda: step() or (len(leases()) == 3 and site.read("watch.log")))
        first, held, end = number, leases(), time.monotonic() + 5 * TTL_SECONDS
        while time.monotonic() < end:
            step()
        site.write("token", site.token("github"))
        for name in "watch.log", "shop.json", "seen":
            eventually(f"{name} is current", lambda name=name: f"v{number}." in site.read(name))
        assert [each.poll() for each in processes] == [None] * len(lines)
        assert leases() == held
        seen = [int(each) for each in re.findall(r"v(\d+)\.", site.read("watch.log"))]
        assert seen[seen.index(first + 1) :] == [*range(first + 1, number + 1)]
        for name in lines:
            assert not re.search("token|auth|warning|lost|error", site.read(f"{name}.log")), name
        assert not re.search("to read the prefix .* expired", site.cluster.logs())
