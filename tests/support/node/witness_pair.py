"""Real nodes with a directory as their witness: two of them, unless a test asks for more."""

import json
from contextlib import contextmanager

from anchor.node.witness.stores.directory import DirectoryBackend
from tests.support.cluster.network import Network
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.shims import compile_shim
from tests.support.cluster.writers import Writers, missing_keys
from tests.support.ports import free_ports
from tests.support.waiting import eventually

SHIMS = ("own_address", "fsync_faults")
SHORT_TIMEOUTS = ("--election-timeout=400ms", "--heartbeat=40ms", "--request-timeout=1s")


class Host(NodeProcess):
    """A node that remembers its environment, and takes extra flags for one start."""

    environment = None

    def start(self, *flags):
        usual, self._flags = self._flags, (*self._flags, *flags)
        try:
            super().start(**(self.environment or {}))
        finally:
            self._flags = usual

    def move(self):
        """Give the stopped node other ports."""
        self.port, self.http_port = free_ports(2)

    @contextmanager
    def hung_disk(self):
        """Block the syncs of a node of ``running_fragile_pair``."""
        fault = self.directory.with_suffix(".fault")
        fault.write_text("hang")
        try:
            yield
        finally:
            fault.unlink()

    def witness(self):
        """Return the ``witness`` field of the status, or an empty dictionary."""
        return (self.status() or {}).get("witness") or {}

    def call(self, method, path, body=None):
        """Send a JSON request; return the status and the text of the response."""
        status, _, text = self.request(method, path, json.dumps(body).encode() if body else None)
        return status, text.decode()

    def put(self, key):
        """Write a key with its own name as the value, and return whether that succeeded."""
        return self.status() and self.request("PUT", f"/kv/{key}", key.encode())[0] == 200

    def write(self, key):
        """Repeat a write until it is acknowledged."""
        eventually(f"{self.node_id} acknowledges a write", lambda: self.put(key))

    def change(self, path, body=None):
        """Repeat a request that may time out, as the manual tells an operator to."""

        def attempt():
            status, text = self.call("POST", path, body)
            assert status in {200, 503, 504} or "change_in_progress" in text, text
            return status == 200

        eventually(f"POST {path} succeeds", attempt)

    def readiness(self):
        """Return the text of ``/readyz``, or "" while the node does not respond."""
        return self.call("GET", "/readyz")[1] if self.status() else ""

    def wait_until_ready(self):
        eventually(
            f"{self.node_id} is ready",
            lambda: self.status() and self.call("GET", "/readyz")[0] == 200,
        )

    def lacks(self, keys):
        """Return the keys that linearizable reads do not find."""
        self.write("probe")
        return missing_keys(self, keys)


class Pair(Cluster):
    """A cluster with a witness. With a ``network``, each node has an address of its own."""

    def __init__(
        self, directory, *flags, count=2, location=None, network=None, has_witness_flag=True
    ):
        super().__init__(directory, 0)
        self.directory = directory
        self.storage = directory / "nas"
        self.storage.mkdir()
        (self.storage / "witness").mkdir()
        self.location = location or self.storage / "witness"
        self.flags = (f"--witness={self.location}", *flags) if has_witness_flag else flags
        self._network = network
        self._started = []
        hosts = [network.address(n + 1) if network else "127.0.0.1" for n in range(count)]
        ports = [tuple(free_ports(2)) for _ in hosts]
        peers = [f"{host}:{pair[0]}" for host, pair in zip(hosts, ports, strict=True)]
        for host, pair in zip(hosts, ports, strict=True):
            self._add(host, pair, peers, f"--bootstrap-expect={count}")

    def _add(self, host, ports, peers, *flags):
        name = f"node{len(self._started) + 1}"
        node = Host(name, ports, self.directory / name, peers, *flags, *self.flags, host=host)
        if self._network:
            node.environment = {
                "LD_PRELOAD": ":".join(str(self.directory / f"{shim}.so") for shim in SHIMS),
                "OWN_ADDRESS": host,
                "FSYNC_FAULT": str(node.directory.with_suffix(".fault")),
            }
        self._started.append(node)
        self.nodes.append(node)
        return node

    def add_node(self, *flags):
        """Start another node, which asks to join."""
        peers = [node.address for node in self.nodes]
        node = self._add("127.0.0.1", tuple(free_ports(2)), peers, *flags)
        node.start()
        return node

    def discard(self, node):
        """Kill a node that is no longer a member."""
        self.nodes.remove(node)
        if node.process is not None:
            node.kill()

    def leader_first(self):
        leader = self.leader()
        return sorted(self.nodes, key=lambda node: node is not leader)

    def restore_redundancy(self):
        """Start the stopped nodes; wait until all vote, trust the witness and know no holders."""
        for node in self.nodes:
            if node.process is None:
                node.start()

        def is_redundant():
            views = (node.witness() for node in self.nodes)
            return self.is_healthy() and all(
                view.get("state") == "ok" and not view["degraded"] for view in views
            )

        eventually("the cluster is redundant", is_redundant)
        self.wait_for_voters(*self.nodes)

    def wait_for_voters(self, *voters):
        """Wait until the first of these nodes knows them as the committed voters."""
        expected = (sorted(node.node_id for node in voters), [], True)

        def has_voters():
            view = json.loads(voters[0].call("GET", "/members")[1])
            return (view["voters"], view["voters_outgoing"], view["committed"]) == expected

        eventually(f"the voters are {expected[0]}", has_voters)

    def degrade(self, *failing):
        """Kill these nodes; return the leader once it has acknowledged the key ``degraded``."""
        for node in failing:
            node.kill()
        next(node for node in self.nodes if node.process is not None).write("degraded")
        return self.leader()

    def stored_record(self):
        """Return the content of the witness's record, or None if there is none."""
        stored = DirectoryBackend(self.location).read()
        return stored and stored.data

    @contextmanager
    def witness_outage(self):
        """Make the witness's storage fail every access."""
        aside = self.storage.rename(self.directory / "unmounted")
        self.storage.touch()
        try:
            yield
        finally:
            self.storage.unlink()
            aside.rename(self.storage)

    def link_failure(self):
        """Drop all packets between the two nodes within a ``with`` block."""
        first, second = (node.host for node in self.nodes)
        return self._network.cut([(first, second), (second, first)])

    @contextmanager
    def checked_writes(self, prefix):
        """Write through all nodes within the block; then check that no write was lost."""
        with Writers(self, len(self.nodes), prefix, pause_seconds=0.03) as writers:
            eventually("a write is acknowledged", lambda: writers.acknowledged)
            yield writers
        assert self.leader().lacks(writers.acknowledged) == []


@contextmanager
def running_pair(directory, *flags, **options):
    """Yield a redundant cluster and kill it afterwards. Print its logs on failure."""
    pair = Pair(directory, *flags, **options)
    try:
        pair.restore_redundancy()
        yield pair
    except BaseException:
        print(pair.logs())
        raise
    finally:
        pair.kill_all()


@contextmanager
def running_fragile_pair(directory, *flags):
    """Like ``running_pair``, with a link and disks that can fail. Needs root and a C compiler."""
    for name in SHIMS:
        compile_shim(name, directory)
    with Network() as network, running_pair(directory, *flags, network=network) as pair:
        yield pair
