"""Random membership changes under load, with SIGKILL in between.

    python -m tests.cluster.membership --changes 200 --seed 1

The campaign adds and removes members, replaces two at once, transfers leadership and removes the
leader. Sometimes a node is killed during a change, or before its removal. It checks that there are
never two disjoint quorums and that no acknowledged write is lost, and it measures the longest time
without an acknowledged write.
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import os
import random
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.support.cluster.configuration_monitor import ConfigurationMonitor
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.writers import Writers, missing_keys
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually

MAX_GAP_SECONDS = 3.0
SLOTS = 7
VOTERS = (3, 5)
SAMPLE_SIZE = 10  # recent and older keys read after each change; all are read at the end
WITH_KILL = ", with a kill"
TRANSIENT_ERRORS = {
    "change_in_progress", "quorum_would_be_lost", "no_leader", "timeout", "unreachable",
    "commit_unknown",
    "transfer_failed", "transfer_in_progress", "removed", "stopping",
}  # fmt: skip


class MembershipCampaign:
    """A cluster with a fixed number of node slots. ``voters`` is the expected membership."""

    def __init__(self, directory: Path, seed: int, *flags: str) -> None:
        self.rng = random.Random(seed)
        self._directory = directory
        self._flags = flags
        self.cluster = Cluster(directory, 0)
        ports = free_ports(2 * SLOTS)
        self._ports = list(itertools.pairwise(ports))[::2]
        self.cluster.nodes = [self._new_node(slot, []) for slot in range(SLOTS)]
        self.voters: list[NodeProcess] = []
        self._confirmed: list[NodeProcess] = []  # confirmed voters
        self.change_counts: Counter[str] = Counter()
        self._killer: threading.Thread | None = None
        self.gaps: list[tuple[float, str]] = []
        self.removal_notice_seconds: list[float] = []

    @property
    def nodes(self) -> list[NodeProcess]:
        """The nodes that clients use. A node that is still joining would make them wait."""
        return [node for node in self._confirmed if node in self.voters] or self.voters

    # ----------------------------------------------------------------- nodes

    def _new_node(self, slot: int, peers: list[str], *flags: str) -> NodeProcess:
        node_id = f"node{slot + 1}"
        directory = self._directory / node_id
        shutil.rmtree(directory, ignore_errors=True)
        return NodeProcess(node_id, self._ports[slot], directory, peers, *self._flags, *flags)

    def bootstrap(self) -> None:
        """Bootstrap one voter and join two more."""
        for slot in range(3):
            peers = [node.address for node in self.voters]
            node = self.cluster.nodes[slot] = self._new_node(slot, peers)
            node.start()
            self.voters.append(node)
            self.await_voters()

    def start_new_node(self, *flags: str) -> NodeProcess:
        """Start an empty node in a free slot."""
        free = [slot for slot, node in enumerate(self.cluster.nodes) if node not in self.voters]
        slot = self.rng.choice(free)
        if self.cluster.nodes[slot].process is not None:
            self.cluster.nodes[slot].kill()
        peers = [node.address for node in self.voters]
        node = self._new_node(slot, peers, *flags)
        self.cluster.nodes[slot] = node
        node.start()
        return node

    def await_voters(self) -> None:
        """Wait until all expected voters agree on the membership and know a leader."""
        wanted = sorted(node.node_id for node in self.voters)

        def agreed() -> bool:
            for node in self.voters:
                document = get_json(node, "/members")
                if document is None or document["voters"] != wanted or document["voters_outgoing"]:
                    return False
                if document["leader_id"] is None or not document["committed"]:
                    return False
            return True

        eventually(f"the voters are {wanted}", agreed, READY_SECONDS)
        self._confirmed = list(self.voters)

    def leader(self) -> NodeProcess:
        """Wait for a leader and return it."""
        by_id = {node.node_id: node for node in self.voters}

        def find_leader() -> NodeProcess | None:
            for node in self.voters:
                document = get_json(node, "/leader")
                if document is not None and document["leader_id"] in by_id:
                    return by_id[document["leader_id"]]
            return None

        return eventually("a leader is elected", find_leader)

    def request_change(self, path: str, body: object) -> None:
        """Send an admin request to random voters until it succeeds."""
        deadline = time.monotonic() + READY_SECONDS
        last_error = ""
        while time.monotonic() < deadline:
            node = self.rng.choice([node for node in self.voters if node.process is not None])
            try:
                code, _, response = node.request(
                    "POST", path, json.dumps(body).encode(), timeout=40.0
                )
            except (OSError, http.client.HTTPException) as error:
                last_error = str(error)
                continue
            if code == 200:
                return
            last_error = response.decode()
            assert json.loads(last_error)["code"] in TRANSIENT_ERRORS, (path, body, last_error)
            time.sleep(0.05)
        raise AssertionError(f"{path} {body}: {last_error}")

    # ----------------------------------------------------------------- the changes

    def random_change(self) -> str:
        """Return the description of a change that is possible now."""
        size = len(self.voters)
        kinds = ["transfer", "replace"]
        if size < VOTERS[1]:
            kinds += ["add", "add"]
        if size > VOTERS[0]:
            kinds += ["remove", "remove the leader", "remove one that is down"]
        kind = self.rng.choice(kinds)
        # Three voters cannot tolerate two failures at once.
        has_kill = kind != "remove one that is down" and self.rng.random() < 0.4
        return kind + WITH_KILL if has_kill else kind

    def change(self, description: str) -> None:
        """Make one change."""
        kind = description.removesuffix(WITH_KILL)
        self._killer = self._kill_soon() if kind != description else None
        getattr(self, f"_{kind.replace(' ', '_')}")()
        self._await_killer()
        self.await_voters()
        self.change_counts[description] += 1

    def _await_killer(self) -> None:
        if self._killer is not None:
            self._killer.join()

    def _kill_soon(self) -> threading.Thread:
        victim = self.rng.choice([*self.voters, self.leader()])
        pause = self.rng.uniform(0, 0.3)

        def kill() -> None:
            time.sleep(pause)
            if victim.process is not None:
                victim.kill()
                time.sleep(0.5)
                if victim in self.voters:
                    victim.start()

        thread = threading.Thread(target=kill)
        thread.start()
        return thread

    def _add(self) -> None:
        if self.rng.random() < 0.5:
            self.voters.append(self.start_new_node())
            return  # it joins automatically
        node = self.start_new_node("--learner")
        eventually(
            "the learner is a member",
            lambda: any(
                node.node_id in (get_json(voter, "/members") or {}).get("learners", ())
                for voter in self.voters
            ),
            READY_SECONDS,
        )
        self.request_change(f"/members/{node.node_id}/promote", {})
        self.voters.append(node)

    def _remove(self) -> None:
        self._remove_node(self.rng.choice(self.voters))

    def _remove_the_leader(self) -> None:
        self._remove_node(self.leader())

    def _remove_node(self, node: NodeProcess) -> None:
        self.voters.remove(node)
        self.request_change("/remove", {"id": node.node_id})
        self._await_removal([node])

    def _remove_one_that_is_down(self) -> None:
        node = self.rng.choice(self.voters)
        node.kill()
        self.voters.remove(node)
        self.request_change("/remove", {"id": node.node_id})
        node.start()
        self._await_removal([node])

    def _replace(self) -> None:
        count = self.rng.choice([1, 2])
        new_nodes = []
        for _ in range(count):
            node = self.start_new_node("--learner")
            new_nodes.append(node)
            self.voters.append(node)  # reserves its slot
        for node in new_nodes:
            self.voters.remove(node)
            eventually("the node responds", lambda node=node: node.status(), READY_SECONDS)  # type: ignore[misc]
        leaving = self.rng.sample(self.voters, count)
        staying = [node for node in self.voters if node not in leaving]
        target = [{"id": n.node_id, "addr": n.address} for n in (*staying, *new_nodes)]
        self.request_change("/members", target)
        self.voters = [*staying, *new_nodes]
        self._await_removal(leaving)

    def _transfer(self) -> None:
        self.request_change("/leader", {"id": self.rng.choice(self.voters).node_id})

    def _await_removal(self, nodes: list[NodeProcess]) -> None:
        """Wait until the removed nodes report their removal, then kill them."""
        began = time.monotonic()
        self._await_killer()  # its victim may be one of these nodes
        for node in nodes:
            if node.process is None:
                continue  # killed during the change and not restarted
            eventually(f"{node.node_id} reports its removal", lambda node=node: is_removed(node))  # type: ignore[misc]
            self.removal_notice_seconds.append(time.monotonic() - began)
            node.kill()

    # ----------------------------------------------------------------- measurements

    def record_gap(self, writers: Writers, began: float, kind: str) -> None:
        """Wait for writes to resume, and record the longest gap between them since ``began``."""
        eventually("writes resume", lambda: writers.acknowledged_after(just_now(), ""))
        times = sorted(
            at for record in writers.records for at, _ in record.acknowledged_at if at > began - 1
        )
        longest = max((b - a for a, b in itertools.pairwise(times)), default=0.0)
        self.gaps.append((longest, kind))
        for record in writers.records:
            del record.acknowledged_at[:-500]


def just_now() -> float:
    """Return the monotonic time 50 ms ago."""
    return time.monotonic() - 0.05


def get_json(node: NodeProcess, path: str) -> dict[str, Any] | None:
    """GET a JSON object. Return None on any failure."""
    if node.process is None:
        return None
    try:
        code, _, body = node.request("GET", path, timeout=2.0)
    except OSError, http.client.HTTPException:
        return None
    document: dict[str, Any] = json.loads(body)
    return document if code == 200 else None


def is_removed(node: NodeProcess) -> bool:
    """Return whether the node reports its removal in its status, its responses and its log."""
    status = node.status()
    if status is None or status["role"] != "removed":
        return False
    return node.request("GET", "/kv/x")[0] == 410 and "was removed" in node.log_path.read_text()


def run(
    changes: Sequence[str | None], seed: int, directory: Path, *flags: str, clients: int = 4
) -> MembershipCampaign:
    """Make the described changes, or a random one for None. Raise AssertionError on a violation."""
    campaign = MembershipCampaign(directory, seed, *flags)
    known: list[str] = []
    try:
        campaign.bootstrap()
        with (
            ConfigurationMonitor(campaign.cluster) as monitor,
            Writers(campaign, clients, "w", pause_seconds=0.1) as writers,
        ):
            eventually("writes succeed", lambda: len(writers.acknowledged) > 12 * clients)
            for number, planned in enumerate(changes):
                began = time.monotonic()
                kind = planned or campaign.random_change()
                campaign.change(kind)
                campaign.record_gap(writers, began, kind)
                gap = campaign.gaps[-1][0]
                acknowledged = writers.acknowledged
                fresh, known = acknowledged[-SAMPLE_SIZE:], acknowledged
                sample = fresh + campaign.rng.sample(known, min(SAMPLE_SIZE, len(known)))
                for node in campaign.voters:
                    lost = missing_keys(node, sample)
                    assert not lost, f"missing on {node.node_id}: {lost[:5]}"
                assert not monitor.violations, monitor.violations
                print(
                    f"{number + 1} {kind}: {len(campaign.voters)} voters, gap {gap:.2f} s, "
                    f"{time.monotonic() - began:.1f} s, load {os.getloadavg()[0]:.0f}",
                    flush=True,
                )
                if gap >= MAX_GAP_SECONDS:
                    print(campaign.cluster.logs(), flush=True)
        known = writers.acknowledged
        lost = missing_anywhere(campaign.voters, known)
        assert not lost, f"{len(lost)} lost: {lost[:5]}"
        report(campaign, monitor, len(known))
    except BaseException:
        print(f"seed {seed}")
        print(campaign.cluster.logs())
        raise
    finally:
        campaign.cluster.kill_all()
    return campaign


def missing_anywhere(nodes: list[NodeProcess], keys: list[str]) -> list[str]:
    """Return the missing keys, dividing the reads among the nodes."""
    portions = [keys[at :: len(nodes)] for at in range(len(nodes))]
    with ThreadPoolExecutor(len(nodes)) as pool:
        return [key for lost in pool.map(missing_keys, nodes, portions) for key in lost]


def report(campaign: MembershipCampaign, monitor: ConfigurationMonitor, acknowledged: int) -> None:
    """Print the campaign's statistics."""
    gaps = [gap for gap, _ in campaign.gaps]
    worst = max(campaign.gaps, default=(0.0, ""))
    print(f"changes: {dict(sorted(campaign.change_counts.items()))}")
    print(
        f"longest time without a write: median {statistics.median(gaps):.2f} s, "
        f"worst {worst[0]:.2f} s ({worst[1]})"
    )
    print(
        f"{monitor.samples} samples, {monitor.joint_samples} of them with a joint configuration, "
        f"{len(monitor.committed)} committed configurations seen, no violations"
    )
    if campaign.removal_notice_seconds:
        print(f"removed nodes knew it after {max(campaign.removal_notice_seconds):.2f} s at most")
    print(f"{acknowledged} acknowledged writes, none missing")


def main() -> int:
    """Run the campaign."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--changes", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--snapshot-entries", type=int, default=200)
    arguments = parser.parse_args()
    # A low threshold makes new and lagging members catch up by snapshot as often as by log.
    flags = ("--snapshot-entries", str(arguments.snapshot_entries))
    with tempfile.TemporaryDirectory() as directory:
        campaign = run([None] * arguments.changes, arguments.seed, Path(directory), *flags)
    late = [f"{kind}: {gap:.2f} s" for gap, kind in campaign.gaps if gap >= MAX_GAP_SECONDS]
    if late:
        print(f"{len(late)} changes kept clients waiting for over {MAX_GAP_SECONDS} s: {late}")
    return 1 if late else 0


if __name__ == "__main__":
    sys.exit(main())
