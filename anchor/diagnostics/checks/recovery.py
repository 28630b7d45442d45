"""Detects a ``recover`` with several survivors that ran on a member without the longest log.

The recovery's configuration then has an index at which another survivor has committed an entry of
an earlier term. That survivor keeps its writes, and rejects the entries of every leader.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.diagnostics.deployments import deployment_of
from anchor.diagnostics.findings import Finding, Fix, Result, listed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster


def wrong_recovery(cluster: Cluster) -> Finding | None:
    """Return a failure that names the members with writes which a recovery has left out."""
    logs = {i: document["log"] for i, document in cluster.documents.items()}
    configurations = {i: log["configuration"] for i, log in logs.items() if "configuration" in log}
    commits = {i: log["committed"] for i, log in logs.items() if "committed" in log}
    if not configurations:  # Every member has compacted that entry.
        return None
    recovered = max(configurations, key=lambda i: configurations[i][::-1])
    index, term = configurations[recovered]
    ahead = [i for i, (last, last_term) in commits.items() if last >= index and last_term < term]
    if not ahead:
        return None
    longest = max(ahead, key=commits.__getitem__)
    deployment = deployment_of(cluster, longest)
    if any(last_term >= term for _, last_term in commits.values()):
        fix = Fix(
            f"The others have continued, so keep the directory of {longest}, and let it join with "
            "a new one. See 'Several survivors'",
            deployment.subcommand("help", "reference-backups"),
        )
    else:
        voters = cluster.documents[recovered]["voters"]
        members = ",".join(f"{i}={cluster.members[i]['address']}" for i in voters)
        directory = cluster.documents[longest]["directory"]
        fix = Fix(
            f"Stop all members. Recover {longest} on its host, and start them again",
            deployment.subcommand("recover", "--dir", directory, "--members", members),
        )
    message = f"'recover' ran on a node that lacks the later writes of {listed(ahead)}"
    # For a moment, a deposed leader's last configuration can look the same (Raft paper, Figure 8).
    return Finding(Result.FAIL, message, ahead, fix, is_provisional=True)
