"""Watches the configurations that the nodes of a cluster go by, while they change."""

from __future__ import annotations

import http.client
import json
import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self

if TYPE_CHECKING:
    from tests.cluster.processes import Cluster, NodeProcess

SAMPLE_SECONDS = 0.1


@dataclass(frozen=True)
class ConfigurationSample:
    """What one node went by at one moment."""

    node_id: str
    index: int
    committed: bool
    removed: bool
    voters: frozenset[str]
    voters_outgoing: frozenset[str]
    learners: frozenset[str]

    @property
    def content(self) -> tuple[frozenset[str], ...]:
        """All but where and when."""
        return (self.voters, self.voters_outgoing, self.learners)

    def is_quorum(self, ids: set[str]) -> bool:
        """Whether these could decide in it, alone."""
        return all(
            len(ids & voters) > len(voters) // 2
            for voters in (self.voters, self.voters_outgoing)
            if voters
        )


def sample_node(node: NodeProcess) -> ConfigurationSample | None:
    """Ask a node; None where nobody answers."""
    try:
        code, _, body = node.request("GET", "/members", timeout=1.0)
    except (OSError, http.client.HTTPException):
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
    """Samples all nodes all the time. ``wrong`` says what must not be, ``committed`` what was.

    * At one index, all nodes that know it as committed have the same configuration.
    * No two configurations are held at one moment by two groups of nodes that could each decide
      alone: majorities without a common member. Nodes are asked one after the other, so a finding
      counts only if the first group still says the same after the second was asked.
    * Of two that were committed one after the other, as far as they were seen, some voter is in
      both.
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
        """Take one sample of all nodes into account."""
        self.samples += 1
        self.joint_samples += any(each.voters_outgoing for each in samples)
        for each in samples:
            if each.committed and each.index:
                known = self.committed.setdefault(each.index, each.content)
                if known != each.content:
                    self.violations.append(f"two committed at {each.index}: {known}, {each}")
        self._check_overlap()
        groups: dict[int, list[ConfigurationSample]] = {}
        for each in samples:
            if not each.removed:
                groups.setdefault(each.index, []).append(each)
        quorums = [g for g in groups.values() if g[0].is_quorum({each.node_id for each in g})]
        if len(quorums) > 1 and self._is_unchanged(quorums[0]) and self._is_unchanged(quorums[1]):
            self.violations.append(f"two groups could decide, each alone: {quorums}")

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
