"""Builds traces by hand, so that tests can insert violations."""

from __future__ import annotations

from tests.tla.traces import NIL, Trace

SERVERS = ("n1", "n2", "n3")


class TraceBuilder(Trace):
    """A trace of a few servers, with methods that append steps and track the servers' state."""

    def __init__(self, servers: tuple[str, ...] = SERVERS, witness: str = NIL) -> None:
        first = [1, 0, [list(servers)], witness]
        self.logs: dict[str, list[list[object]]] = {server: [first] for server in servers}
        self.terms = dict.fromkeys(servers, 1)
        self.roles = dict.fromkeys(servers, "follower")
        self.voted = dict.fromkeys(servers, False)
        self.commits = dict.fromkeys(servers, 0)
        for server in servers:
            self(server, "bootstrap", entries=[first])
            self.save(server)

    def _end(self, server: str) -> dict[str, object]:
        log = self.logs[server]
        return {"index": len(log), "last": log[-1][0]}

    def save(self, server: str) -> None:
        """Write and sync a server's state."""
        self(
            server,
            "write",
            role=self.roles[server],
            term=self.terms[server],
            voted=self.voted[server],
            commit=self.commits[server],
            **self._end(server),
        )
        self(server, "persist", count=1)

    def campaign(self, server: str) -> None:
        """Start a term and request votes."""
        self.terms[server] += 1
        self.roles[server], self.voted[server] = "candidate", True
        self(server, "become candidate", term=self.terms[server])
        self.save(server)
        self(server, "request vote", **self._request(server))
        self(server, "send vote", term=self.terms[server], **{"for": server})
        self(server, "receive vote", of=server)

    def _request(self, candidate: str) -> dict[str, object]:
        return {"for": candidate, "term": self.terms[candidate], **self._end(candidate)}

    def follow(self, server: str, leader: str) -> None:
        """Adopt the term of a leader or candidate."""
        self.terms[server], self.roles[server] = self.terms[leader], "follower"
        self.voted[server] = False
        self(server, "become follower", term=self.terms[server])

    def vote(self, server: str, candidate: str) -> None:
        """Vote for a candidate."""
        self.voted[server] = True
        self(server, "vote", **self._request(candidate))

    def support(self, voter: str, candidate: str) -> None:
        """Vote for a candidate, and deliver the vote."""
        self.follow(voter, candidate)
        self.vote(voter, candidate)
        self.save(voter)
        self(voter, "send vote", term=self.terms[voter], **{"for": candidate})
        self(candidate, "receive vote", of=voter)

    def elect(self, candidate: str, voter: str) -> None:
        """Elect a candidate with two votes."""
        self.campaign(candidate)
        self.support(voter, candidate)
        self.roles[candidate] = "leader"
        self(candidate, "become leader", term=self.terms[candidate])

    def propose(self, leader: str, value: int) -> None:
        """Append an entry and persist it."""
        entry = [self.terms[leader], value, []]
        self.logs[leader].append(entry)
        self(leader, "propose", entries=[entry])
        self.save(leader)

    def replicate(self, leader: str, server: str, before: int) -> None:
        """Send a follower the leader's entries after index ``before``."""
        entries = self.logs[leader][before:]
        self.logs[server] = self.logs[server][:before] + entries
        until = len(self.logs[leader])
        self(
            server,
            "accept",
            before=before,
            term=self.logs[leader][before - 1][0],
            entries=entries,
            until=until,
            **self._end(server),
        )

    def acknowledge(self, server: str, leader: str) -> None:
        """Send an acknowledgement and deliver it to the leader."""
        self(server, "send ack", term=self.terms[server], index=len(self.logs[server]))
        self(leader, "receive ack", of=server, index=len(self.logs[server]))

    def commit(self, server: str, index: int) -> None:
        """Advance a server's commit index."""
        self.commits[server] = index
        self(server, "commit", index=index)
