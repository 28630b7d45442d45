"""A cluster of real cores with a witness, whose requests the test controls."""

from __future__ import annotations

from dataclasses import replace

from anchor.raft import Witness, WitnessRecord
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.server import OPTIONS

WITNESS = Witness("w1", "/witness")
TIMEOUT = OPTIONS.election_timeout_ticks
REQUEST_TIMEOUT = 3 * TIMEOUT
CHECK = 5 * TIMEOUT


def witnessed(voters, witness=WITNESS, **sets):
    return replace(configuration(voters, **sets), protocol_version=5, witness=witness)


class WitnessCluster(Cluster):
    """``n1`` is the leader. Requests to the witness are served along with the messages.

    Those of the servers in ``unserved`` wait, and those of the servers in ``refused`` fail.
    """

    def __init__(self, voters=2):
        options = replace(OPTIONS, witness_timeout_ticks=REQUEST_TIMEOUT, witness_check_ticks=CHECK)
        super().__init__(voters, options=options)
        self.data = WitnessRecord(WITNESS.id, "cluster").encode()
        self.unserved, self.refused = set(), set()
        self.reads = 0
        self.elect("n1")
        self.change(witnessed(self.servers))

    @property
    def record(self):
        return WitnessRecord.decode(self.data)

    def change(self, target):
        self.leader().propose_configuration(target)
        self.run(TIMEOUT)

    def deliver(self, *arguments, **options):
        delivered = super().deliver(*arguments, **options)
        for server in self.up():
            while server.witness_requests and server.id not in self.unserved:
                self.serve(server)
                delivered += super().deliver(*arguments, **options)
        return delivered

    def serve(self, server):
        """Perform a server's oldest request, and respond."""
        request, client = server.witness_requests.popleft(), server.raft.witness
        if server.id in self.refused:
            client.on_error(request.number, "connection refused")
        elif request.data is None:
            self.reads += 1
            client.on_read(request.number, self.data, repr(self.data))
        else:
            client.on_swapped(request.number, self.swap(request))
        server.settle()

    def swap(self, request):
        if request.tag != repr(self.data):
            return False
        self.data = request.data
        return True

    def await_swap(self, member_id):
        """Serve a server's reads until it issues a swap, which is left waiting."""
        self.unserved.add(member_id)
        server = self[member_id]
        for _ in range(10 * TIMEOUT):
            while server.witness_requests and server.witness_requests[0].data is None:
                self.serve(server)
                self.deliver()
            if server.witness_requests:
                return server.witness_requests[0]
            self.run()
        raise AssertionError(f"{member_id} issued no swap")

    def degrade(self, *failed):
        """Crash these servers, by default ``n2``, and commit an entry without them."""
        self.crash(*failed or ["n2"])
        self.run_until(lambda: self.leaders() and self.leader().raft.sole_holders)
        return self.commit(b"degraded")

    def can_commit(self, member_id):
        server = self[member_id]
        if not server.is_leader:
            return False
        index = server.propose(b"probe").last_index
        self.deliver()
        return server.raft.commit_index >= index

    def stays_without_leader(self):
        for _ in range(10 * TIMEOUT):
            self.run()
            if self.leaders():
                return False
        return True
