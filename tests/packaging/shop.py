"""Runs the shop of ``examples`` on a cluster with TLS."""

from __future__ import annotations

import shlex
import subprocess
from contextlib import ExitStack, contextmanager

from anchor.client import Client
from tests.support.cli import processes
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

EXAMPLES = processes.ROOT / "examples"


class Program:
    """A running process whose output goes to a file."""

    def __init__(self, process, log_path):
        self.process, self._log_path = process, log_path

    @property
    def output(self):
        return self._log_path.read_text()

    def shows(self, text, count=1):
        """Wait until the output has the text this many times. Fail if the program exits first."""

        def is_shown():
            has_exited = self.process.poll() is not None
            found = self.output.count(text) >= count
            assert found or not has_exited, f"the program has exited without {text!r}"
            return found

        eventually(f"the program shows {text!r}", is_shown)


class Site:
    """A cluster, its administrator, and a directory with the files of the shop's hosts."""

    def __init__(self, directory, cluster, stack):
        self.directory, self.cluster, self._stack = directory, cluster, stack
        self._count = 0
        ca, token = directory / "secure/ca.crt", cluster.nodes[0].token
        # Programs start at the leader, so that its failure breaks their connections.
        leader = cluster.leader()
        nodes = sorted(cluster.nodes, key=lambda node: node is not leader)
        endpoints = ",".join(f"localhost:{node.http_port}" for node in nodes)
        self._connection = {"ANCHOR_ENDPOINTS": endpoints, "ANCHOR_CA": str(ca)}
        self._as_admin = self._connection | {"ANCHOR_TOKEN": token}
        self.admin = stack.enter_context(Client(endpoints, ca=ca, token=token, timeout=60))

    def anchor(self, *arguments, code=0):
        """Run a subcommand as the administrator, and return its output."""
        done = processes.run(*arguments, cwd=self.directory, **self._as_admin)
        assert done.returncode == code, done
        return done.stdout.decode() + (done.stderr.decode() if code else "")

    def shell(self, commands):
        """Run commands of the manual as the administrator."""
        script = commands.replace("./anchor.pyz", shlex.join(processes.COMMAND))
        variables = processes.environment(**self._as_admin)
        subprocess.run(["sh", "-ec", script], cwd=self.directory, env=variables, check=True)

    def start(self, *command, **variables):
        """Start a program with the token in ``shop.token``. It is killed when the test ends."""
        self._count += 1
        log_path = self.directory / f"program{self._count}.log"
        variables |= self._connection | {"ANCHOR_TOKEN_FILE": "shop.token"}
        with log_path.open("wb") as log:
            process = subprocess.Popen(
                command,
                cwd=self.directory,
                env=processes.environment(**variables),
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )
        self._stack.callback(lambda: print(f"--- {log_path.name}\n{log_path.read_text()[-4000:]}"))
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return Program(process, log_path)

    def wait_until_queued(self, lock, *programs):
        """Wait until the programs have joined the queue behind a lock's holder."""

        def have_joined():
            assert all(each.process.poll() is None for each in programs), "a program has exited"
            return len(self.admin.keys(f"{lock}/").entries) == 1 + len(programs)

        eventually(f"the programs wait for {lock}", have_joined)


@contextmanager
def running_site(directory):
    """Yield a site with three nodes."""
    certificates = create_pki(directory / "secure", "node1", "node2", "node3")
    with running_secure_cluster(certificates, 3) as cluster, ExitStack() as stack:
        yield Site(directory, cluster, stack)
