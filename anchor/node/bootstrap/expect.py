"""``--bootstrap-expect N``: identically started nodes bootstrap exactly one cluster.

The protocol
============

Every node is given the others' addresses, or a name that resolves to all of them. Until it is in a
cluster, it repeatedly sends ``Identify`` to every address.

1. If any peer is in a cluster, the node joins that cluster and does not bootstrap.
2. If every address has responded, no peer is in a cluster, and there are at least N distinct node
   ids including its own, the sorted ids are the node's *view*. Otherwise it has no view. A node
   includes its view in its own ``Identify`` responses.
3. The node whose id comes first in its view is the *initiator*. It bootstraps once every other node
   in the view reports the same view and responds at its advertised address. It writes log entry 1,
   the initial configuration, in which every node of the view is a voter.
4. The other nodes find that configuration in the response of any node that has it, and write the
   same entry 1. The initiator has no special role from then on.

No configuration with fewer than N voters ever exists, so the first leader and the first write need
a majority of N, like all later ones. There are as many clusters as initiators.

Why there is only one initiator
===============================

Suppose that F with view V bootstraps first, and G with view W later.

* If exactly N nodes exist, both views contain all of them and have the same first id, so F is G. If
  F bootstrapped twice, its disk was wiped in between and all other nodes then reported no cluster.
  The first cluster therefore had no member but the lost disk.
* If more than N nodes exist, or their peer lists differ, V and W share a node M. (If they do not,
  the two groups do not know of each other, and no protocol can help.) M reported V to F and later W
  to G, so it had F's response when it formed V. Had M still known F's address when it formed W, F
  would have reported its cluster or not responded, and either way W would not be a view. So M's
  peer addresses changed in between: through a different command line, or a name that resolves to
  only some of more than N nodes. Operators must avoid both.

Crashes and lost disks
======================

Every node first makes entry 1 durable and then the cluster id. The id is a hash of the entry, so a
node that crashes between the two steps computes the same id at its next start. Until it has the id,
a node neither votes nor passes the entry on.

If the initiator loses its disk before another node has entry 1, the bootstrap starts over. If any
node loses its disk later, the others copy the entry from each other and elect a leader, provided
they are a majority. The lost disk is then replaced as in any running cluster.

Bootstrap needs all N nodes at the same time. Afterwards any majority is enough.
"""

from __future__ import annotations

import hashlib
import logging
import socket
import time
from typing import TYPE_CHECKING

import gevent

from anchor.frozen import frozen
from anchor.raft import Configuration, Member
from anchor.settings import join_address, split_address
from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from anchor.node.dependencies import Parts
    from anchor.transport import Identification

_log = logging.getLogger("anchor.membership")

CALL_SECONDS = 1.0
LASTING_SECONDS = 5.0  # nodes that are started together are up within this time
PERSISTED_SECONDS = 0.01  # poll interval while entry 1 is being synced
JOINED_POLL_SECONDS = 0.02


@frozen
class Outlook:
    """The result of sending ``Identify`` to all peer addresses once."""

    view: tuple[str, ...] = ()
    others: tuple[str, ...] = ()  # the addresses that are not this node's
    in_cluster: tuple[str, ...] = ()  # those of ``others`` that are in a cluster
    founds: bool = False
    missing: str = ""  # why there is no view


def look(itself: Member, expect: int, answers: Mapping[str, Identification | None]) -> Outlook:
    """Evaluate one round of responses, by address. None stands for no response."""
    own = (itself.id, itself.incarnation)
    others = {
        address: answer
        for address, answer in answers.items()
        if answer is None or (answer.member_id, answer.incarnation) != own
    }
    addresses = tuple(sorted(others))
    clustered = tuple(a for a in addresses if (it := others[a]) is not None and it.cluster_id)
    silent = [address for address in addresses if others[address] is None]
    there = [answer for answer in others.values() if answer is not None]
    names = {answer.member_id: answer.incarnation for answer in there}
    doubles = [each for each in there if names[each.member_id] != each.incarnation]
    missing = ""
    if clustered:
        missing = f"{', '.join(clustered)} is in a cluster"
    elif silent:
        missing = f"no response from {', '.join(silent)}"
    elif itself.id in names or doubles:
        name = itself.id if itself.id in names else doubles[0].member_id
        missing = f"two nodes are named {name}; give each a unique --id"
    elif len(names) + 1 < expect:
        missing = f"only {len(names) + 1} of {expect} nodes are up"
    if missing:
        return Outlook((), addresses, clustered, missing=missing)
    view = tuple(sorted({*names, itself.id}))
    founds = view[0] == itself.id and all(each.founders == view for each in there)
    return Outlook(view, addresses, (), founds=founds)


class Founding:
    """Discovers the peers, and bootstraps the cluster if this node is the initiator."""

    def __init__(
        self,
        parts: Parts,
        resolve: Callable[[str], Sequence[Sequence[str]]] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._parts = parts
        self._expect = parts.joining.bootstrap_expect
        self._resolve = resolve or addresses_of
        self._clock = clock
        self._said: set[str] = set()
        self._missing, self._missing_since = "", 0.0
        self.view: tuple[str, ...] = ()
        self.others: tuple[str, ...] = tuple(parts.peers)

    @property
    def reason(self) -> str:
        """Why there is no cluster yet, as of the last discovery round."""
        return f"waiting for {self._expect} nodes to bootstrap a cluster: {self._missing}"

    def look_around(self) -> bool:
        """Run one discovery round; return True if a cluster exists now."""
        resolved = {peer: self._resolve(peer) for peer in self._parts.peers}
        answers = self._ask(list(resolved.values()))
        outlook = look(self._parts.itself, self._expect, answers)
        self.view, self.others = outlook.view, outlook.others
        others = [found for address in outlook.others if (found := answers[address]) is not None]
        if outlook.in_cluster:
            self._copy_initial_configuration(others)
            return True
        missing = nameless(resolved) or outlook.missing
        if outlook.founds:
            missing = self._check_advertised_addresses(others)
            if not missing:
                self._found_with(others)
                return True
        self._wait_for(missing)
        return False

    def _check_advertised_addresses(self, others: Sequence[Identification]) -> str:
        """Return an error if a node cannot be reached at the address that it advertises."""
        answers = self._ask([[[other.address for other in others]]])
        for other in others:
            found = answers[other.address]
            if found is None or found.incarnation != other.incarnation:
                return (
                    f"{other.member_id} is unreachable at its advertised address {other.address}; "
                    "check its --host and --advertise"
                )
        return ""

    def _found_with(self, others: Sequence[Identification]) -> None:
        """Create the cluster with all these nodes as voters, and start its first election."""
        parts = self._parts
        members = {parts.itself.id: parts.itself} | {
            each.member_id: Member(
                each.member_id, each.address, each.http_address, each.incarnation
            )
            for each in others
        }
        protocol = min([parts.stays_at_protocol, *(each.newest_protocol for each in others)])
        initial = Configuration(members, frozenset(members), protocol_version=protocol)
        cluster_id = write_initial_configuration(parts, initial)
        voters = ", ".join(sorted(members))
        parts.events.say("membership", f"bootstrapped cluster {cluster_id} with voters {voters}")
        # Nodes reject vote requests until they have the cluster id. If one takes longer than this,
        # the election timers take over.
        deadline = self._clock() + parts.election_timeout_seconds
        addresses = [other.address for other in others]
        while parts.raft.term == 1 and self._clock() < deadline:
            answers = self._ask([[addresses]]).values()
            if all(found is not None and found.cluster_id for found in answers):
                break
            gevent.sleep(JOINED_POLL_SECONDS)
        if parts.raft.term == 1:
            parts.raft.campaign()

    def _copy_initial_configuration(self, others: Iterable[Identification]) -> None:
        """Enter the cluster if another node reports an initial configuration with this node."""
        parts = self._parts
        for other in others:
            initial = initial_configuration_of(other)
            if initial is not None and initial.has_disk(parts.itself.id, parts.itself.incarnation):
                cluster_id = write_initial_configuration(parts, initial)
                parts.events.say("membership", f"joined cluster {cluster_id} as an initial voter")
                return

    def _wait_for(self, missing: str) -> None:
        """Log each obstacle once: the first one immediately, later ones only if they persist."""
        now = self._clock()
        if missing != self._missing:
            self._missing, self._missing_since = missing, now
        lasts = not self._said or now - self._missing_since >= LASTING_SECONDS
        if missing and lasts and missing not in self._said:
            self._said.add(missing)
            _log.info("%s", self.reason)

    def _ask(self, resolved: Sequence[Sequence[Sequence[str]]]) -> dict[str, Identification | None]:
        """Send ``Identify`` to all addresses; keep one address family's responses per peer name."""
        addresses = {each for families in resolved for family in families for each in family}
        asking = {each: gevent.spawn(self._identify, each) for each in sorted(addresses)}
        gevent.joinall(list(asking.values()))
        answers = {address: greenlet.get() for address, greenlet in asking.items()}
        return used(resolved, answers)

    def _identify(self, address: str) -> Identification | None:
        try:
            return self._parts.transport.identify(address, CALL_SECONDS)
        except TransportError:
            return None


def found(parts: Parts, how: str) -> None:
    """Bootstrap a cluster with this node as its only member. ``detail`` is added to the event."""
    itself = parts.itself
    only = Configuration(
        members={itself.id: itself},
        voters=frozenset({itself.id}),
        protocol_version=parts.stays_at_protocol,
    )
    cluster_id = write_initial_configuration(parts, only)
    parts.raft.campaign()
    parts.events.say("membership", f"bootstrapped cluster {cluster_id}; {how}")


def write_initial_configuration(parts: Parts, initial: Configuration) -> str:
    """Make log entry 1 durable and then the cluster id, which is returned."""
    last_index = parts.raft.found(initial).last_index
    while parts.raft.log.persisted_index < last_index:
        gevent.sleep(PERSISTED_SECONDS)
    cluster_id = cluster_id_of(initial)
    gevent.get_hub().threadpool.apply(parts.directory.set_cluster_id, (cluster_id,))
    parts.transport.set_cluster_id(cluster_id)
    return cluster_id


def cluster_id_of(initial: Configuration) -> str:
    """Return the id of the cluster that starts with this configuration.

    The members' random incarnations make it unique.
    """
    return hashlib.sha256(initial.encode()).hexdigest()[:32]


def initial_configuration_of(node: Identification) -> Configuration | None:
    """Return the node's configuration if it is the one that the node's cluster started with."""
    try:
        configuration = Configuration.decode(node.configuration)
    except ValueError:
        return None
    return configuration if cluster_id_of(configuration) == node.cluster_id else None


def used(
    resolved: Sequence[Sequence[Sequence[str]]],
    answers: Mapping[str, Identification | None],
) -> dict[str, Identification | None]:
    """Keep the responses of one address family for each peer name.

    ``localhost`` has IPv4 and IPv6 addresses, and nodes usually listen on only one of them. The
    first family whose addresses all responded is chosen, or else the first family.
    """
    counted: dict[str, Identification | None] = {}
    for families in resolved:
        whole = [family for family in families if all(answers[each] for each in family)]
        for family in (whole or families)[:1]:
            counted |= {each: answers[each] for each in family}
    return counted


def nameless(resolved: Mapping[str, Sequence[Sequence[str]]]) -> str:
    """Describe the peer names that do not resolve yet; return "" if all do."""
    hosts = [split_address(peer)[0] for peer, found in resolved.items() if found == [[peer]]]
    names = [host for host in hosts if ":" not in host and not host.replace(".", "").isdigit()]
    return f"cannot resolve {' and '.join(names)} yet" if names else ""


def addresses_of(peer: str) -> list[list[str]]:
    """Resolve ``host:port`` to one list of addresses per family (IPv4, IPv6)."""
    host, port = split_address(peer)
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError:
        return [[peer]]  # the call to it will fail, and that failure is reported
    families = [
        sorted({join_address(str(where[0]), port) for kind, *_, where in found if kind == family})
        for family in (socket.AF_INET, socket.AF_INET6)
    ]
    return [family for family in families if family]
