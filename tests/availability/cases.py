"""The faults, and the setups in which they run.

A case has a name such as ``leader-peer-in-all-drop/tls``. It gives the victim's role, the port, the
direction, whether one member or all are affected, the effect, and the setup.

On the peer port, ``in`` means the connections that others open to the victim, and ``out`` those
that the victim opens. On the client port, they mean the requests and the responses. The one member
is called the counterpart: it is the leader if the victim follows, and otherwise a follower.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import product
from typing import NamedTuple

ROLES = "leader", "follower"
DIRECTIONS = "in", "out", "both"
EFFECTS = "drop", "reject", "new", "freeze", "flap"
SETUPS = "plain", "tls", "proxy", "tls-proxy"  # a proxy is a HAProxy in front of each peer port


class Fault(NamedTuple):
    """What happens to the victim. The port ``host`` stands for both ports."""

    role: str
    port: str
    direction: str = ""
    reach: str = ""
    effect: str = "drop"

    def __str__(self) -> str:
        return "-".join(filter(None, self))

    def setups(self) -> Sequence[str]:
        """Return the setups that make a difference to this fault."""
        return {"client": SETUPS[:2], "proxy": SETUPS[2:]}.get(self.port, SETUPS)


class Case(NamedTuple):
    """A fault in a setup."""

    fault: Fault
    setup: str = "plain"

    def __str__(self) -> str:
        return f"{self.fault}/{self.setup}"

    @property
    def members(self) -> int:
        """The size of the cluster."""
        return 5 if self.fault.effect == "conntrack" else 3


REGRESSIONS = {  # applications or readiness failed in these cases with 0.8.0
    Case(Fault("follower", "peer", "both", "all")): "A follower loses its peers",
    Case(Fault("leader", "proxy", effect="restart"), "proxy"): "The leader's proxy restarts",
    Case(Fault("leader", "peer", "in", "all")): "A firewall closes the leader's peer port",
    Case(Fault("leader", "host", effect="outages")): "The leader's link drops 3 times for 450 ms",
    Case(Fault("leader", "host", effect="conntrack")): "Peers cannot dial, and the leader pauses",
    Case(Fault("follower", "host")): "The client's node is unplugged",
}


def _faults() -> Iterator[Fault]:
    for role in ROLES:
        for direction, reach, effect in product(DIRECTIONS, ("one", "all"), EFFECTS):
            yield Fault(role, "peer", direction, reach, effect)
        for direction, effect in product(DIRECTIONS, EFFECTS):
            if effect != "new" or direction == "in":  # a node opens no connection to a client
                yield Fault(role, "client", direction, effect=effect)
        yield from (Fault(role, "host", effect=effect) for effect in ("drop", "pause"))
        yield from (Fault(role, "proxy", effect=effect) for effect in ("restart", "pause"))
    yield from (Fault("leader", "host", effect=effect) for effect in ("outages", "conntrack"))


FAULTS = list(_faults())
CASES = {str(case): case for f in FAULTS for case in (Case(f, setup) for setup in f.setups())}


def each_fault_once(seed: int) -> list[Case]:
    """Return the regressions, and each other fault in a setup that the seed chooses."""
    generator, known = random.Random(seed), {case.fault for case in REGRESSIONS}
    others = (fault for fault in FAULTS if fault not in known)
    return [*REGRESSIONS, *(Case(fault, generator.choice(fault.setups())) for fault in others)]


def matching(pattern: str) -> list[Case]:
    """Return the cases that match a shell pattern, or the word ``regressions``."""
    if pattern == "regressions":
        return list(REGRESSIONS)
    return [case for name, case in CASES.items() if fnmatchcase(name, pattern)]
