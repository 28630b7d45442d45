"""Samples the nodes' configurations during membership changes and checks their safety."""

from __future__ import annotations

import http.client
import json
import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:
    from tests.support.cluster.processes import Cluster, NodeProcess

SAMPLE_SECONDS = 0.1


@dataclass(frozen=True)
class ConfigurationSample:
    """One node's configuration at one time."""

    node_id: str
    index: int
    committed: bool
    removed: bool
    voters: frozenset[str]
    voters_outgoing: frozenset[str]
    learners: frozenset[str]

    @property
    def content(self) -> tuple[frozenset[str], ...]:
        """The member sets, without the node and the index."""
        return (self.voters, self.voters_outgoing, self.learners)

    def is_quorum(self, ids: set[str]) -> bool:
        """Return whether these nodes are a quorum in this configuration."""
        return all(
            len(ids & voters) > len(voters) // 2
            for voters in (self.voters, self.voters_outgoing)
            if voters
        )


def sample_node(node: NodeProcess) -> ConfigurationSample | None:
    """Return a node's configuration, or None if it does not respond."""
    try:
        code, _, body = node.request("GET", "/members", timeout=1.0)
    except OSError, http.client.HTTPException:
        return None
    if code != 200:
        return None
    document = json.loads(body)
    roles = {member["id"]: member["role"] for member in document["members"]}
    return ConfigurationSample(
        node.node_id,
        document["configuration_index"],
        document["committed"],
        roles.get(node.node_id, "removed") == "removed",
        frozenset(document["voters"]),
        frozenset(document["voters_outgoing"]),
        frozenset(document["learners"]),
    )


class ConfigurationMonitor:
    """Samples all nodes continuously and collects ``violations`` of these rules.

    * All nodes that report an index as committed have the same configuration at it.
    * No two disjoint groups of nodes each form a quorum of their own configuration at the same
      time. Nodes are sampled sequentially, so a violation counts only if a second sample of both
      groups is unchanged.
    * Consecutive committed configurations, as far as they were observed, share a voter.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.committed: dict[int, tuple[frozenset[str], ...]] = {}
        self.violations: list[str] = []
        self.samples = 0
        self.joint_samples = 0

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(30)

    def _run(self) -> None:
        while not self._stop.wait(SAMPLE_SECONDS):
            nodes = [node for node in list(self._cluster.nodes) if node.process is not None]
            self.check([sample for node in nodes if (sample := sample_node(node)) is not None])

    def check(self, samples: list[ConfigurationSample]) -> None:
        """Check one sample of all nodes."""
        self.samples += 1
        self.joint_samples += any(each.voters_outgoing for each in samples)
        for each in samples:
            if each.committed and each.index:
                known = self.committed.setdefault(each.index, each.content)
                if known != each.content:
                    self.violations.append(
                        f"two configurations committed at {each.index}: {known}, {each}"
                    )
        self._check_overlap()
        groups: dict[int, list[ConfigurationSample]] = {}
        for each in samples:
            if not each.removed:
                groups.setdefault(each.index, []).append(each)
        quorums = [g for g in groups.values() if g[0].is_quorum({each.node_id for each in g})]
        if len(quorums) > 1 and self._is_unchanged(quorums[0]) and self._is_unchanged(quorums[1]):
            self.violations.append(f"two disjoint quorums: {quorums}")

    def _check_overlap(self) -> None:
        indexes = sorted(self.committed)[-2:]
        if len(indexes) == 2:
            before, after = (self.committed[index][0] for index in indexes)
            if not before & after:
                self.violations.append(
                    f"no voter in common: {before} at {indexes[0]}, then {after}"
                )

    def _is_unchanged(self, group: list[ConfigurationSample]) -> bool:
        by_id = {node.node_id: node for node in self._cluster.nodes}
        resampled = [sample_node(by_id[each.node_id]) for each in group]
        return resampled == group
