"""The part of the data set that only some releases have: users, leases, rollouts and so on.

Each ``_store_…`` function lets a release write through its own routes and subcommands, and returns
a check. The check uses the data through this version, as its owner would, and may change it.
"""

from __future__ import annotations

import json
import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from random import Random
from subprocess import Popen
from typing import Any, NamedTuple

from tests.support.agent.discovery_programs import running
from tests.support.cluster.processes import NodeProcess, command
from tests.support.cluster.secure import new_token, request_as, with_certificate
from tests.support.released.running import run_subcommand
from tests.support.released.versions import ROOT, Released, since
from tests.support.security.issuers import FakeIssuer
from tests.support.waiting import eventually

LARGE_SIZES = (5000, 20_000, 65_536, 1_000_000)  # Protocols 5 and 7 split at different sizes.
LEASE, REVOKED_LEASE, LEASE_SECONDS = "4711", "4712", 86_400


class Site(NamedTuple):
    """A node, and the subcommands of the version that it runs."""

    node: NodeProcess
    certificates: Path
    has_history: bool = True  # A backup has none.

    def call(self, method: str, path: str, **content: object) -> Any:
        """Send a JSON request that must succeed, and return the response, unless it deletes."""
        body = json.dumps(content).encode() if content else b""
        status, _, response = self.node.request(method, path, body)
        assert status in {200, 201}, (method, path, response)
        return None if method == "DELETE" else json.loads(response)

    def put(self, key: str, value: bytes) -> None:
        """Write a key."""
        assert self.node.request("PUT", f"/kv/{key}", value)[0] == 200

    def flags(self) -> list[str]:
        """Return the flags with which a subcommand connects as the administrator."""
        flags = [f"--endpoints={self.node.host}:{self.node.http_port}"]
        if self.node.tls_context:
            flags += [f"--ca={self.certificates}/ca.crt"]
            flags += [f"--token-file={self.certificates}/admin.token"]
        return flags

    def run(self, *words: object, code: int = 0) -> str:
        """Run a subcommand, and return all that it prints."""
        done = run_subcommand(self.node.sources, *words, *self.flags())
        output = (done.stdout + done.stderr).decode()
        assert done.returncode == code, output
        return output

    def running(self, *words: str, script: str) -> AbstractContextManager[Popen[bytes]]:
        """Start a subcommand that runs a shell script."""
        sources = self.node.sources
        line = [*command(sources), *words, *self.flags(), "--", "sh", "-c", script]
        return running(line, sources or ROOT)

    def new_file(self, name: str) -> Path:
        """Return an empty file that belongs to this node and version."""
        version = "old" if self.node.sources else "new"
        path = self.node.directory.with_name(f"{self.node.directory.name}-{version}-{name}")
        path.touch()
        return path


Check = Callable[[Site], None]


def store_features(site: Site, released: Released) -> list[Check]:
    """Store a sample of each feature that the release has, and return the checks."""
    return [store(site) for first, store in _FEATURES if released in since(first)]


def _stop(site: Site, process: Popen[bytes], sessions: int) -> None:
    """Stop a subcommand. Its session must not expire later, while the data is being compared."""
    process.terminate()
    process.wait(60)
    eventually("its session has ended", lambda: _count_sessions(site) == sessions)


def _count_sessions(site: Site) -> int:
    return int(site.call("GET", "/status")["sessions"])


def _store_large_values(site: Site) -> Check:
    values = {f"large/{size}": Random(size).randbytes(size) for size in LARGE_SIZES}
    for key, value in values.items():
        site.put(key, value[::-1])
        site.put(key, value)

    def check(site: Site) -> None:
        for key, value in values.items():
            assert site.node.request("GET", f"/kv/{key}")[2] == value, key
            site.put(key, value[1:])
            assert site.node.request("GET", f"/kv/{key}")[2] == value[1:], key

    return check


def _store_users(site: Site) -> Check:
    kept, revoked = (new_token(site.node, "app", "plain/") for _ in range(2))
    removed = new_token(site.node, "former", "plain/")
    site.call("DELETE", f"/tokens/{revoked['id']}")
    site.call("DELETE", "/users/former")

    def check(site: Site) -> None:
        def status(token: dict[str, str], key: str) -> int:
            return request_as(site.node, token["token"], "PUT", f"/kv/{key}")

        assert (status(kept, "plain/1"), status(kept, "other")) == (200, 403)
        assert site.node.request("GET", "/users/former")[0] == 404
        new_token(site.node, "former", "plain/")
        assert (status(revoked, "plain/1"), status(removed, "plain/1")) == (401, 401)
        site.call("DELETE", f"/tokens/{kept['id']}")
        assert status(kept, "plain/1") == 401

    return check


def _store_leases(site: Site) -> Check:
    key = b64encode(b"leased").decode()
    for lease in (REVOKED_LEASE, LEASE):
        site.call("POST", "/v3/lease/grant", ID=lease, TTL=LEASE_SECONDS)
        site.call("POST", "/v3/kv/put", key=key, value=key, lease=lease)
    site.call("POST", "/v3/lease/revoke", ID=REVOKED_LEASE)

    def check(site: Site) -> None:
        lease = site.call("POST", "/v3/lease/timetolive", ID=LEASE, keys=True)
        assert (int(lease["grantedTTL"]), lease["keys"]) == (LEASE_SECONDS, [key])
        assert LEASE_SECONDS - 3600 < int(lease["TTL"]) <= LEASE_SECONDS
        renewed = site.call("POST", "/v3/lease/keepalive", ID=LEASE)["result"]
        assert int(renewed["TTL"]) == LEASE_SECONDS
        assert site.call("POST", "/v3/lease/timetolive", ID=REVOKED_LEASE)["TTL"] == "-1"
        site.call("POST", "/v3/lease/revoke", ID=LEASE)
        assert site.node.request("GET", "/kv/leased")[0] == 404

    return check


def _store_schedule(site: Site) -> Check:
    def run_once(site: Site) -> list[str]:
        """Return the time of one run, and that of the run before it."""
        log, sessions = site.new_file("ticks"), _count_sessions(site)
        script = f"echo $ANCHOR_TICK_TIME $ANCHOR_TICK_PREVIOUS >> {log}; exec sleep 600"
        with site.running("cron", "job", "@every 1s", script=script) as process:
            times = eventually("the job runs", log.read_text).split()
            _stop(site, process, sessions)
        return times

    (first,) = run_once(site)

    def check(site: Site) -> None:
        second, previous = run_once(site)
        assert previous == first < second

    return check


def _store_token_details(site: Site) -> Check:
    token = site.call("POST", "/users/ci/tokens", ttl="30d", label="pipeline", state=True)
    (stored,) = site.call("GET", "/users/ci")["tokens"]

    def check(site: Site) -> None:
        assert request_as(site.node, token["token"], "GET", "/status") == 200
        (found,) = site.call("GET", "/users/ci")["tokens"]
        assert stored.items() <= found.items()

    return check


def _store_rollout(site: Site) -> Check:
    """Store a version that has worked, and a later one that has failed."""

    def host(site: Site) -> tuple[AbstractContextManager[Popen[bytes]], Path]:
        template, file, log = map(site.new_file, ("template", "conf", "reloads"))
        template.write_text("{{ keys.v }}\n")
        file.unlink()
        words = "sync", "app/", f"--template={template}", f"--to={file}", "--rollout=rollouts/app"
        return site.running(*words, script=f"cat {file} >> {log}; ! grep -q bad {file}"), log

    def await_state(site: Site, state: str) -> None:
        def has_state() -> bool:
            hosts = site.call("GET", "/kv?prefix=rollouts/app/hosts/")["entries"]
            values = (site.node.request("GET", f"/kv/{each['key']}")[2] for each in hosts)
            return state in (json.loads(value).get("state") for value in values)

        eventually(f"the host is {state}", has_state)

    site.put("app/v", b"good")
    sessions = _count_sessions(site)
    with host(site)[0] as process:
        await_state(site, "current")
        site.put("app/v", b"bad")
        await_state(site, "failed")
        _stop(site, process, sessions)

    def check(site: Site) -> None:
        sync, log = host(site)
        with sync:
            await_state(site, "held")
            site.run("rollout", "rollouts/app", "--wait=50s", code=1)
            site.put("app/v", b"repaired")
            site.run("rollout", "rollouts/app", "--wait=50s")
        assert log.read_text().split() == (["good"] if site.has_history else []) + ["repaired"]

    return check


def _store_certificate_user(site: Site) -> Check:
    directory = _issue_certificate(site, "ann")

    def check(site: Site) -> None:
        ann = with_certificate(site.node, directory)
        assert ann.request("GET", "/whoami")[0] == 200
        site.call("DELETE", "/users/ann")
        new_token(site.node, "ann")
        assert ann.request("GET", "/whoami")[0] == 401

    return check


def _store_revoked_certificate(site: Site) -> Check:
    directory = _issue_certificate(site, "carol")
    site.call("DELETE", "/users/carol")

    def check(site: Site) -> None:
        new_token(site.node, "carol")
        assert with_certificate(site.node, directory).request("GET", "/whoami")[0] == 401

    return check


def _issue_certificate(site: Site, user: str) -> Path:
    done = run_subcommand(site.node.sources, "secure", "add", site.certificates, f"--user={user}")
    assert done.returncode == 0, done.stderr
    new_token(site.node, user)
    return site.certificates / f"user-{user}"


def _store_issuer(site: Site) -> Check:
    issuer = _add_issuer(site, "corp")
    site.run("user", "grant", "corp:bob", "--admin")

    def check(site: Site) -> None:
        for claims in ({"sub": "bob"}, {"groups": ["ops"]}):
            assert request_as(site.node, issuer.token(**claims), "GET", "/users") == 200
        assert request_as(site.node, issuer.token(roles=["ops"]), "GET", "/users") in {401, 403}

    return check


def _store_groups_claim(site: Site) -> Check:
    issuer = _add_issuer(site, "partner", "--groups-claim=roles")
    site.run("user", "remove", "partner:cy")

    def check(site: Site) -> None:
        def status(**claims: object) -> int:
            return request_as(site.node, issuer.token(**claims), "GET", "/users")

        assert status(roles=["ops"]) == 200
        assert status(groups=["ops"]) in {401, 403}
        assert status(sub="cy", roles=["ops"], iat=issued_before_removal) == 401

    issued_before_removal = int(time.time()) - 60
    return check


def _store_blocked_name(site: Site) -> Check:
    issuer = _add_issuer(site, "agency")
    site.run("user", "remove", "agency:dee")

    def check(site: Site) -> None:
        token = issuer.token(sub="dee", groups=["ops"], iat=int(time.time()) + 5)
        assert request_as(site.node, token, "GET", "/users") == 401
        site.run("user", "unblock", "agency:dee")
        assert request_as(site.node, token, "GET", "/users") == 200

    return check


def _store_job_outcome(site: Site) -> Check:
    def last_run(site: Site) -> Any:
        jobs = site.call("GET", "/jobs?prefix=jobs/failing")["jobs"]
        return jobs and jobs[0]["last"]

    sessions = _count_sessions(site)
    with site.running("cron", "jobs/failing", "@every 1s", script="exit 7") as process:
        eventually("a run has failed", lambda: last_run(site))
        _stop(site, process, sessions)
    stored = last_run(site)
    assert stored["exit_code"] == 7

    def check(site: Site) -> None:
        assert stored.items() <= last_run(site).items()

    return check


def _add_issuer(site: Site, name: str, *flags: str) -> FakeIssuer:
    """Add an issuer whose group ``ops`` are administrators."""
    issuer, keys = FakeIssuer(name, f"https://{name}.example.com"), site.new_file(f"{name}.json")
    keys.write_text(json.dumps(issuer.key_set))
    site.run("issuer", "add", name, issuer.url, "--audience=anchor", f"--keys={keys}", *flags)
    site.run("user", "grant", f"{name}/ops", "--admin")
    return issuer


_FEATURES: tuple[tuple[str, Callable[[Site], Check]], ...] = (
    ("0.1.0-protocol3", _store_large_values),
    ("0.1.0-protocol4", _store_users),
    ("0.1.0-protocol4", _store_leases),
    ("0.3.0", _store_schedule),
    ("0.5.0", _store_token_details),
    ("0.5.0", _store_rollout),
    ("0.8.0", _store_certificate_user),
    ("0.9.0", _store_revoked_certificate),
    ("0.10.0", _store_issuer),
    ("0.11.0", _store_groups_claim),
    ("0.12.0", _store_blocked_name),
    ("0.12.0", _store_job_outcome),
)
"""The first release that stores each sample."""
