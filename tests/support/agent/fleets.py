"""Runs real ``sync`` and ``exec`` processes as the hosts of a rollout."""

from __future__ import annotations

from itertools import count

from anchor.agent.delivery.rollout.fleet import read_attempts, read_hosts
from anchor.client import Client
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster import forking, processes
from tests.support.waiting import eventually

# Logs its start and end, waits while the file "gate" exists, and rejects the value "bad".
RELOAD = """
read -r value < "$1.conf"
echo "start $1 $value" >> log
while [ -e gate ]; do sleep 0.02; done
sleep 0.02
echo "end $1 $value" >> log
[ "$value" != bad ]
"""

# Runs as long as its parent. With the value "bad", it fails once the file "gate" is gone.
SERVER = """
echo "start $1 $V" >> log
while kill -0 $PPID && { [ "$V" != bad ] || [ -e gate ]; }; do sleep 0.05; done
exit 1
"""

# Once the file "drain" exists, it drains after SIGTERM until it is killed.
DRAINING = """
trap '[ -e drain ] && trap "" TERM && echo "start $1 draining" >> log && exec sleep 600' TERM
echo "start $1 $V" >> log
sleep 600 & wait
"""

_numbers = count()


class Fleet:
    """Hosts that each keep the key ``v`` in a file."""

    def __init__(self, cluster, directory, stack):
        self.name = f"rollouts/{next(_numbers)}"
        self.root = f"{self.name}/".encode()
        self.prefix = f"apps/{self.name}/"
        self.directory = directory
        self.endpoints = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes]
        self.client = stack.enter_context(Client(self.endpoints, timeout=60))
        self.hosts = {}
        self._stack = stack
        (directory / "template").write_text("{{ keys.v }}\n")
        (directory / "log").touch()
        self.put("one")

    def start(self, *names, options=(), server=None, sources=None):
        """Start ``sync``, or else ``exec`` with the script ``server``."""
        for name in names:
            sync = ["sync", "--template=template", f"--to={name}.conf"]
            command = [
                *(processes.command(sources) if sources else COMMAND),
                *(["exec", "--restart"] if server else sync), self.prefix, *options,
                f"--rollout={self.name}", f"--endpoints={','.join(self.endpoints)}",
                "--", "sh", "-c", server or RELOAD, "reload", name,
            ]  # fmt: skip
            variables = environment() | ({"PYTHONPATH": str(sources)} if sources else {})
            with (self.directory / f"{name}.out").open("ab") as output:
                process = forking.Popen(
                    command, env=variables, stdout=output, stderr=output, cwd=self.directory
                )
            self._stack.callback(process.wait)
            self._stack.callback(process.kill)
            self.hosts[name] = process

    def settle(self, *names, options=()):
        self.start(*names, options=options)
        self.expect(*["current"] * len(self.hosts))

    def put(self, value, key="v"):
        return self.client.put(self.prefix + key, value).revision

    def expect(self, *states):
        def has_states():
            return sorted(each.state for each in read_hosts(self.client, self.root)) == [*states]

        eventually(f"the states {states}", has_states)

    def rollout(self, *options):
        result = run("rollout", self.name, *options, ANCHOR_ENDPOINTS=",".join(self.endpoints))
        return result.returncode, result.stdout.decode(), result.stderr.decode()

    def wait(self):
        code, _, errors = self.rollout("--wait=50s")
        assert "--wait expired" not in errors
        return code

    def values(self):
        return [(self.directory / f"{name}.conf").read_text().strip() for name in self.hosts]

    def log(self):
        return [line.split() for line in (self.directory / "log").read_text().splitlines()]

    def reached(self, value):
        return [host for event, host, seen in self.log() if (event, seen) == ("start", value)]

    def expect_starts(self, value, *hosts):
        """A host may report its state before its server has written to the log."""
        eventually(f"{hosts} start", lambda: len(self.reached(value)) >= len(hosts))
        assert self.reached(value) == [*hosts]

    def most_at_once(self):
        running = most = 0
        for event, *_ in self.log():
            running += 1 if event == "start" else -1
            most = max(most, running)
        return most

    def block_at(self, value):
        """Put a value, and return the first host, whose reload lasts until ``unblock``."""
        (self.directory / "gate").touch()
        self.put(value)
        return eventually("a reload", lambda: self.reached(value))[0]

    def unblock(self):
        (self.directory / "gate").unlink()

    def queue(self):
        return list(self.client.items(self.root + b"turn/"))

    def end_turn(self):
        """Remove the holder from the semaphore, as the expiry of its session would."""
        [attempt] = read_attempts(self.client, self.root)
        self.client.delete(f"{self.name}/turn/{attempt.id}")
