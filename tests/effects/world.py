"""A secure node and a directory, in the state from which each case starts, and their facts.

| Fact | Value |
|---|---|
| ``key K`` | the value; a secret reads ``<pw for own>``, after the identities that decrypt it |
| ``passing K`` | the last value of a key that was written, but is now as it was before |
| ``file F``, ``mode F`` | the content, and the mode unless that is 600 |
| ``user U``, ``role R`` | the permissions, such as ``read app/, role ops`` |
| ``tokens U`` | their number |
| ``lease N`` | ``open``, for a lease that the cases name |
| ``blocked U``, ``issuer I``, ``member M``, ``witness``, ``history`` | see ``World.facts`` |
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import stat
from contextlib import ExitStack, suppress
from pathlib import Path

import grpc
from cryptography import x509

from anchor.client import Client, Compacted, DecryptionError, Key
from anchor.client.encryption import decrypt, encrypt
from anchor.conventions.rollouts import Attempt, encode
from anchor.etcd import etcd_pb2 as pb
from tests.support.backup.location_keys import new_identity
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster.all_writes import Caller
from tests.support.cluster.processes import NodeProcess
from tests.support.ports import free_ports
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki

_SINCE = "2026-01-01T00:00:00Z"
_WEB1 = {"host": "web1", "port": 80, "since": _SINCE}
_WEB1_STATE = {
    "state": "healthy", "since": _SINCE, "output": "", "was_healthy": True, "ttl": 10.0,
    "instance": _WEB1,
}  # fmt: skip

KEYS = {
    "app/db/host": "db1",
    "app/pool": "10",  # at $before. The revision $last changes it to 20.
    "prod/pool": "50",
    "services/web/web1-80": json.dumps(_WEB1),
    "instance-states/services/web/web1-80/record": json.dumps(_WEB1_STATE),
    "rollouts/shop/attempts/1": encode(Attempt(host="web1", error="crashed")),
}  # There are also the secret vault/pw, and held/7, with which the lease 7 holds the lock "held".
FILES = {
    "app.env": "pool=5\n",
    "app.json": '{"pool": "5"}\n',
    "app.jsonl": '{"key":"app/pool","value":"5"}\n',
    "blank": "",
    "tree/pool": "5",
}  # There are also the identities own and other, secret.env, keys.json and the certificates in pki.
USERS = {
    "ann": {"read": [{"prefix": "app/"}]},  # has the token $token
    "boss": {"admin": True},  # has the role root too
    "cy": {},  # has the role ops, which may read prod/
}  # There are also the issuer corp, and its blocked user corp:bob.

_SECRET = re.compile(rb"anchor-age-v1:[\w+/=]+")


class World(ExitStack):
    """Creates its files in ``template``, and runs the cases in a copy beside it."""

    def __init__(self, node: NodeProcess, certificates: Path, template: Path) -> None:
        super().__init__()
        self.node, self.certificates, self._template = node, certificates, template
        self.directory = template.with_name("files")
        self.is_pristine = False
        self.credentials = {"ca": certificates / "ca.crt", "token": node.token}
        self.client = self.enter_context(self.connect(sessions=False))
        self.caller = self.enter_context(Caller(node, certificates, token=node.token))
        self._key_set = FakeIssuer().key_set
        template.mkdir()
        recipients = {name: new_identity(template / name) for name in ("own", "other")}
        self._secret = encrypt(b"pw", [recipients["own"]])
        port, http_port = free_ports(2)
        self.variables = recipients | {
            "address": node.address,
            "directory": str(self.directory),
            "key_set": json.dumps(self._key_set),
            "program": shlex.join(COMMAND),
            "port": port,
            "ports": f"--port {port} --http-port {http_port}",
        }
        more = {
            "secret.env": f"PW={self._secret.decode()}\n",
            "keys.json": json.dumps(self._key_set),
        }
        for name, text in (FILES | more).items():
            (template / name).parent.mkdir(exist_ok=True)
            (template / name).write_text(text)
            (template / name).chmod(0o644)
        create_pki(template / "pki", "n1")
        self._builtin_users = {each["name"] for each in self._get("/users")["users"]}
        self._seeded_access: dict[str, str] = {}
        self._start: dict[str, str] = {}
        self._revision = 0

    def connect(self, **options) -> Client:
        return Client(self.node.url, timeout=60, **self.credentials, **options)

    def environment(self) -> dict[str, str]:
        """Return the variables of a subcommand."""
        return environment(
            ANCHOR_ENDPOINTS=self.node.url,
            ANCHOR_CA=str(self.certificates / "ca.crt"),
            ANCHOR_TOKEN=self.node.token,
            XDG_CONFIG_HOME=str(self.directory.parent / "config"),
        )

    def reset(self) -> dict[str, str]:
        """Restore the start, unless the last case has left it as it was. Return its facts."""
        if not self.is_pristine:
            if self.client.status().get("witness"):
                self.client.administer("DELETE", "/witness")
            shutil.rmtree(self.directory, ignore_errors=True)
            shutil.copytree(self._template, self.directory)
            if self._access() != self._seeded_access:
                self._seed_access()
                self._seeded_access = self._access()
            self._seed_keys()
            self._start = self.facts()
        self.is_pristine = False
        return self._start

    def _seed_keys(self) -> None:
        client = self.client
        for each in self._get("/sessions")["sessions"]:
            with suppress(grpc.RpcError):  # It has just expired.
                self.caller.grpc("lease_revoke", pb.LeaseRevokeRequest(ID=int(each["session"], 16)))
        self.caller.grpc("delete_range", pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
        keys = KEYS | {"vault/pw": self._secret}
        client.txn(then=[Key(key).put(value) for key, value in keys.items()])
        self.caller.grpc("lease_grant", pb.LeaseGrantRequest(ID=7, TTL=600))
        self.caller.grpc("put", pb.PutRequest(key=b"held/7", lease=7))
        session = client.administer("POST", "/sessions", {"ttl_seconds": 600})["session"]
        index = client.put("app/pool", "20")
        self.variables |= {
            "session": session,
            "index": int(index),
            "before": index.revision - 1,
            "last": index.revision,
        }

    def _seed_access(self) -> None:
        administer, call, accounts = self.client.administer, self.caller.grpc, self._get("/users")
        for name in {each["name"] for each in accounts["users"]} - self._builtin_users:
            administer("DELETE", f"/users/{name}")
        for name in accounts["roles"]:
            call("role_delete", pb.AuthRoleDeleteRequest(role=name))
        for each in self._get("/issuers")["issuers"]:
            administer("DELETE", f"/issuers/{each['name']}")
        for name, grants in USERS.items():
            administer("POST", f"/users/{name}", {"grant": grants})
        self.variables["token"] = administer("POST", "/users/ann/tokens")["id"]
        for user, role in ("cy", "ops"), ("boss", "root"):
            call("role_add", pb.AuthRoleAddRequest(name=role))
            call("user_grant_role", pb.AuthUserGrantRoleRequest(user=user, role=role))
        grant = pb.Permission(key=b"prod/", range_end=b"prod0")
        call("role_grant_permission", pb.AuthRoleGrantPermissionRequest(name="ops", perm=grant))
        issuer = {"url": "https://corp.invalid", "audiences": ["a"], "keys": self._key_set}
        administer("PUT", "/issuers/corp", issuer)
        administer("DELETE", "/users/corp:bob")

    def facts(self) -> dict[str, str]:
        status, items = self.client.status(), self.client.items()
        facts = {f"key {each.key.decode()}": self._readable(each.value) for each in items}
        facts |= {f"member {each['id']}": each["address"] for each in self.client.members()}
        if witness := status.get("witness"):
            facts["witness"] = witness["location"]
        facts["history"] = f"from {status['oldest_revision']}"
        names = {f"{7:016x}": "7", f"{8:016x}": "8", self.variables["session"][:16]: "session"}
        for each in self._get("/sessions")["sessions"]:
            if name := names.get(each["session"]):
                facts[f"lease {name}"] = "open"
        self._revision = items.revision
        return facts | self._access() | self._files()

    def changes_since(self, before: dict[str, str]) -> dict[str, str | None]:
        """Return the facts that differ from the last result of ``facts``, which is ``before``."""
        since, after = self._revision, self.facts()
        changes = {n: after.get(n) for n in before | after if before.get(n) != after.get(n)}
        with suppress(Compacted):
            for each in self.client.log(since=since, values=True):
                if each.entry and f"key {each.key.decode()}" not in changes:
                    changes[f"passing {each.key.decode()}"] = self._readable(each.entry.value)
        return changes

    def _get(self, path: str):
        return self.client.administer("GET", path)

    def _access(self) -> dict[str, str]:
        accounts = self._get("/users")
        facts = {f"role {name}": _permissions(each) for name, each in accounts["roles"].items()}
        facts |= {f"blocked {name}": "yes" for name in accounts["blocked"]}
        for each in accounts["users"]:
            facts[f"user {each['name']}"] = _permissions(each)
            if each["tokens"]:
                facts[f"tokens {each['name']}"] = str(len(each["tokens"]))
        for each in self._get("/issuers")["issuers"]:
            facts[f"issuer {each['name']}"] = f"{each['url']} for {','.join(each['audiences'])}"
        return facts

    def _files(self) -> dict[str, str]:
        facts = {}
        for path in filter(Path.is_file, self.directory.rglob("*")):
            name, content = path.relative_to(self.directory), path.read_bytes()
            is_certificate = path.suffix == ".crt"
            facts[f"file {name}"] = _names(content) if is_certificate else self._readable(content)
            if (mode := stat.S_IMODE(path.stat().st_mode)) != 0o600 and not is_certificate:
                facts[f"mode {name}"] = f"{mode:o}"
        return facts

    def _readable(self, content: bytes) -> str:
        def describe(word: re.Match[bytes]) -> bytes:
            plain, readers = b"?", []
            for name in "own", "other":
                with suppress(DecryptionError):
                    plain = decrypt(b"", word[0], self._template / name)
                    readers.append(name)
            return b"<%b for %b>" % (plain, " and ".join(readers).encode())

        return os.fsdecode(_SECRET.sub(describe, content))


def _permissions(holder) -> str:
    ranges = [
        f"{kind} {each.get('prefix', each.get('key'))}"
        for kind in ("read", "write")
        for each in holder[kind]
    ]
    flags = [name for name in ("state", "compact", "admin") if holder.get(name)]
    return ", ".join([*ranges, *flags, *(f"role {each}" for each in holder.get("roles", ()))])


def _names(pem: bytes) -> str:
    """Describe each certificate by its subject, its alternative names and its serial number."""
    lines = []
    for each in x509.load_pem_x509_certificates(pem):
        names = [each.subject.rfc4514_string()]
        with suppress(x509.ExtensionNotFound):
            others = each.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            names += [str(other.value) for other in others]
        lines.append(f"{' '.join(names)} #{each.serial_number}")
    return "\n".join(lines)
