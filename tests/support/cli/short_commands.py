"""A command line for each subcommand that can end at once, and a cluster with TLS to run them on.

``tests/cli/test_deferred_imports.py`` counts their imports, and ``tests.benchmarks.command_line``
times them. Each line can be repeated. One that would change the cluster for good is rejected
instead, after the same imports and a request.
"""

import json
import os
import shlex
import ssl
import subprocess
from contextlib import contextmanager
from typing import NamedTuple

from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster.processes import Cluster
from tests.support.security.pki import create_pki


class Line(NamedTuple):
    """A command's arguments. ``{new}`` in them stands for a name that no file has."""

    text: str
    exit_code: int = 0
    stdin: str = os.devnull
    etcdctl: str = "get app/k"
    """The arguments with which etcdctl does the same, if it can."""

    def arguments(self):
        return shlex.split(self.text.format(new=f"new-{os.urandom(6).hex()}"))


LINES = (
    Line("get app/k"),
    Line("put other v", etcdctl="put other v"),
    Line("del missing", etcdctl="del missing"),
    Line("ls app/", etcdctl="get --prefix --keys-only app/"),
    Line("get app/k --no-decrypt"),  # A flag declines the fast path.
    Line("put other v --message why", etcdctl="put other v"),
    Line("get --prefix app/", etcdctl="get --prefix app/"),
    Line("txn txn.json", etcdctl="txn"),
    Line("import app.env --prefix imported/"),
    Line("export --prefix app/", etcdctl="get --prefix app/"),
    Line("copy app/ copied/ --yes"),
    Line("encrypt --recipients-file recipients", stdin="secret"),
    Line("decrypt --identity identity", stdin="ciphertext"),
    Line("exec app/ -- true"),
    Line("sync app/ --to synced.json --once"),
    Line("rollout"),
    Line("services"),
    Line("log app/"),
    Line("diff app/ copied/"),
    Line("undo 1 --dry-run"),
    Line("revert app/ --to 1 --dry-run"),
    Line("compact --to 1 --yes"),
    Line("lock name -- true", etcdctl="lock name -- true"),
    Line("locks"),
    Line("jobs"),
    Line("status", etcdctl="endpoint status"),
    Line("ready", etcdctl="endpoint health"),
    Line("doctor"),
    Line("du"),
    Line("slow"),
    Line("members", etcdctl="member list"),
    Line("member add node1 localhost:1", 1),
    Line("member remove missing"),
    Line("member promote missing", 3),
    Line("leader", etcdctl="endpoint status"),
    Line("leader transfer node1"),
    Line("witness status", 3),
    Line("witness set /dev/null/witness", 1),
    Line("witness reset", 3),
    Line("witness remove"),
    Line("snapshot save {new}", etcdctl="snapshot save {new}"),
    Line("snapshot info saved"),
    Line("backup confirm"),
    Line("secure add pki --user {new}"),
    Line("user list", etcdctl="user list"),
    Line("user show ann"),
    Line("user grant ann --read app/"),
    Line("user revoke ann --write app/", 1),
    Line("user remove missing", 3),
    Line("user unblock missing", 3),
    Line("token new ann"),
    Line("token list"),
    Line("token revoke 0123456789abcdef", 3),
    Line("issuer add x http://localhost:1 --audience a", 1),
    Line("issuer list"),
    Line("issuer remove missing", 3),
    Line("keygen {new}"),
    Line("reencrypt secret/ --identity identity --recipients-file recipients"),
    Line("example alerts"),
    Line("completion bash"),
    Line("--version", etcdctl="version"),
    Line("--help", etcdctl="--help"),
    Line("help keys", etcdctl="help get"),
)


@contextmanager
def prepared_node(directory):
    """Run a node with the keys and files that the lines need, and yield its clients' variables."""
    pki = create_pki(directory / "pki", "node1")
    with Cluster(directory, 1, f"--secure={pki / 'node1'}") as cluster:
        (node,) = cluster.nodes
        node.tls_context = ssl.create_default_context(cafile=pki / "ca.crt")
        node.token = (pki / "admin.token").read_text().strip()
        cluster.start()
        variables = {
            "ANCHOR_ENDPOINTS": node.url,
            "ANCHOR_CA": str(pki / "ca.crt"),
            "ANCHOR_TOKEN": node.token,
        }
        prepare(directory, variables)
        yield variables


def prepare(directory, variables):
    def run(line, stdin=b""):
        return subprocess.check_output(
            [*COMMAND, *line.split()], input=stdin, cwd=directory, env=environment(**variables)
        )

    transaction = {"then": [{"put": "other", "value": "v"}]}
    (directory / "txn.json").write_text(json.dumps(transaction))
    (directory / "app.env").write_text("A=1\n")
    (directory / "secret").write_text("secret")
    (directory / "recipients").write_bytes(run("keygen identity"))
    (directory / "ciphertext").write_bytes(run("encrypt --recipients-file recipients", b"secret"))
    for line in ("put app/k v", "copy app/ copied/ --yes", "token new ann --read app/"):
        run(line)
    run("put secret/k v --recipients-file recipients")
    run("snapshot save saved")
