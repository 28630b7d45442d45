"""Makes pods 0 to COUNT-1 the members. Members outside the StatefulSet are left alone.

A job runs ``members.py NAME DOMAIN COUNT`` before and after each upgrade and rollback. An upgrade
adds ``ORDER TEMPLATE``: whether Kubernetes replaces pods ``highest-first`` or ``broken-first``, and
a hash of the pod template. ``CURRENT_COUNT`` and ``CURRENT_TEMPLATE`` describe what is deployed.
Both are unset before the first install.
If the change is to ``secure=false``, ``CURRENT_SECURITY`` has the deployed mode.

* The first run removes members while their pods can still vote. A cluster that does not work
  blocks no change that leaves a pod for each voter, because that may be its repair.
* It refuses an upgrade whose rolling restart would take the quorum from a cluster that has a
  leader. It allows the restart of a rollback, which is the usual repair of a stuck upgrade.
* It refuses to turn off the TLS of a strict cluster. The templates check that too, but a rollback
  renders none, and Argo CD renders them without access to the cluster.
* Pods join when they start (``--rejoin``), because ``--wait`` starts the second run only once all
  are ready, and Argo CD omits it. The job adds removed pods that kept running.
* A pod that joined just before its deletion could take the quorum with it. Both runs therefore
  wait a while for pods that are starting, and the second fails if such a voter remains.

Each step starts from the leader's member list, so a job can be interrupted and repeated.
"""

from __future__ import annotations

import json
import os
import signal
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import cache
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

CA, TOKEN = Path("/client/ca.crt"), Path("/client/admin.token")
MAX_COUNT = 9
READ_SECONDS = 5
CHANGE_SECONDS = 35  # a node gives up after 30
START_SECONDS = 15  # for a node to start, or for an election
TOTAL_SECONDS = 60
STRANDED_ADVICE = (
    "They are still voters, and the quorum may need them. Keep their volumes, upgrade with enough "
    "replicas to include them, and then scale down again."
)
LEAVING_ADVICE = (
    "No pod was deleted. Repair the cluster with its current number of replicas, and scale down "
    "afterwards. If it never had a leader, use --no-hooks."
)
RESTART_ADVICE = (
    "No pod was restarted. Repeat the change once all members are ready. If it is their repair, "
    "see 'Repairing a pod with an upgrade' in `anchor help reference-kubernetes`."
)
OPENING_ADVICE = (
    "No pod was changed. To turn TLS off, first upgrade with "
    "secure=true,settings.secure-mode=permissive."
)


class UnfinishedError(Exception):
    """The members are not yet the wanted ones."""


class NoLeaderError(UnfinishedError):
    """No pod reports a leader, so the members cannot be changed."""


class ConflictError(UnfinishedError):
    """The leader rejects a member for good, such as one that ``recover`` has omitted."""


class Release:
    """The pods of a StatefulSet, whose names are their member IDs."""

    def __init__(
        self, name: str, domain: str, count: int, current_count: int, restart_order: str | None
    ) -> None:
        self._restart_order = restart_order  # None if there is no restart to check
        self._domain = domain
        self._pods = [f"{name}-{ordinal}" for ordinal in range(MAX_COUNT)]
        self._wanted = set(self._pods[:count])
        self.leaving = set(self._pods[count:current_count])
        self._staying = set(self._pods[: min(count, current_count)])
        # The first run of a scale-up must pass, because the new pods may restore the quorum.
        self._undeployed = set(self._pods[count:]) if count == current_count else set()
        self.stranded: set[str] = set()  # voters beyond the deployed count
        self.awaited: set[str] = set()  # members without which a restart would lose the quorum
        self._rejected: set[str] = set()

    def reconcile(self) -> set[str]:
        """Add and remove members, and return the pods that may still be joining.

        Raises UnfinishedError.
        """
        while True:
            statuses = self.statuses()
            removed = {pod for pod, status in statuses.items() if status["role"] == "removed"}
            active = {pod: statuses[pod] for pod in statuses.keys() - removed}
            self.leaving |= active.keys() - self._wanted  # after `kubectl scale`
            contact = best_informed(active)
            view = json.loads(self._call(contact, "/members"))
            voters = self._own_members(view) & {*view["voters"], *view["voters_outgoing"]}
            self.stranded = voters & self._undeployed
            if not view["leader_id"]:
                raise NoLeaderError("no pod reports a leader")
            if self._restart_order:
                self.awaited = self._needed_for_restart(view, active, contact)
            if not view["committed"] or view["voters_outgoing"]:
                raise UnfinishedError("a membership change is in progress")
            joined = {each["id"] for each in view["members"] if not each["becomes_voter"]}
            if returning := (self._staying & removed) - joined - self._rejected:
                self._add(min(returning), contact)
            elif self.awaited:
                raise UnfinishedError(f"not ready: {', '.join(sorted(self.awaited))}")
            elif surplus := self._own_members(view) - self._wanted:
                if surplus.issuperset(view["voters"]):
                    raise UnfinishedError("none of the remaining pods is a voter")
                # Removing a running member before one that is down could lose the quorum.
                pod = max(surplus - active.keys() or surplus)
                self._call(contact, "/remove", {"id": pod})
                log_once(f"removed {pod}")
            else:
                return (self._staying - joined - self._rejected) | (self.leaving - removed)

    def _add(self, pod: str, contact: str) -> None:
        try:
            self._call(contact, "/join", {"id": pod, "addr": self._address(pod)})
        except ConflictError as error:
            self._rejected.add(pod)
            log_once(f"continuing without {pod}: {error}")
        else:
            log_once(f"added {pod}")

    def _needed_for_restart(
        self, view: dict[str, Any], statuses: dict[str, Any], contact: str
    ) -> set[str]:
        """Return the members that must become ready before the pods can restart.

        Kubernetes replaces the pods from the highest down, and waits for each. The worst moment is
        thus the restart of the highest ready pod, when all above it have become ready voters.
        Since 1.37, it first replaces all broken pods and waits for them (kubernetes#137666).
        """
        ready = set(filter(self._is_ready, self._wanted & statuses.keys()))
        if not ready:
            return set()
        replaced = self._wanted - ready
        if self._restart_order == "highest-first":
            replaced = {pod for pod in replaced if pod > max(ready)}
        external = set(view["voters"]) - self._own_members(view)
        connected = {peer["id"] for peer in statuses[contact]["peers"] if peer["connected"]}
        down = (self._wanted - ready - replaced) | (external - connected)
        voters = self._wanted.intersection(view["voters"]) | replaced | external
        witness = statuses[contact].get("witness") or {}
        breaks_ties = witness.get("state") == "ok" and not witness.get("degraded")
        quorum = (len(voters) + 1) // 2 if breaks_ties else len(voters) // 2 + 1
        return down if len(voters - down) <= quorum else set()

    def _is_ready(self, pod: str) -> bool:
        try:
            self._call(pod, "/readyz")
        except UnfinishedError as error:
            log_once(str(error))
            return False
        return True

    def _own_members(self, view: dict[str, Any]) -> set[str]:
        """Return the pods that are members or have left a vacancy."""
        addresses = {member["id"]: member["address"] for member in view["members"]}
        members = {pod for pod, address in addresses.items() if address == self._address(pod)}
        return {*members, *view.get("vacancies", ())} & set(self._pods)

    def _address(self, pod: str) -> str:
        return f"{pod}.{self._domain}:7001"

    def statuses(self) -> dict[str, Any]:
        """Return the status of each pod that responds."""
        statuses = {}

        def fetch(pod: str) -> None:
            try:
                statuses[pod] = json.loads(self._call(pod, "/status"))
            except UnfinishedError as error:
                if pod in self._staying:
                    log_once(str(error))

        with ThreadPoolExecutor(MAX_COUNT) as pool:
            list(pool.map(fetch, self._pods))
        return statuses

    def _call(self, pod: str, path: str, change: dict[str, str] | None = None) -> bytes:
        """Return a response's body. A pod may not use TLS yet, and is then sent no token."""
        errors = []
        for is_secure in (True, False) if CA.exists() and TOKEN.exists() else (False,):
            try:
                status, body = send(f"{pod}.{self._domain}", path, change, is_secure=is_secure)
            except (OSError, HTTPException) as error:
                errors.append(str(error))
                continue
            if status == 200:
                return body
            if status == 409 and json.loads(body)["code"] == "membership_conflict":
                raise ConflictError(json.loads(body)["detail"])
            errors.append(f"{status} {body.decode(errors='replace').strip()}")
            break
        raise UnfinishedError(f"{pod}{path}: {'; '.join(dict.fromkeys(errors))}")


def best_informed(statuses: dict[str, Any]) -> str:
    """Return the leader, else a follower, else any member. Raises NoLeaderError."""
    ranks = [
        (bool(status["leader_id"]), status["term"], status["role"] == "leader", pod)
        for pod, status in statuses.items()
        if status["role"] != "joining"
    ]
    if not ranks:
        raise NoLeaderError("no pod responds as a member")
    return max(ranks)[-1]


def send(
    host: str, path: str, change: dict[str, str] | None, *, is_secure: bool
) -> tuple[int, bytes]:
    """Return the status and body of the response to a GET, or to a POST of ``change``."""
    seconds = CHANGE_SECONDS if change else READ_SECONDS
    headers = {"Content-Type": "application/json"}
    connection = HTTPConnection(host, 8001, seconds)
    if is_secure:
        trusted = ssl.create_default_context(cafile=CA)
        # Accept an intermediate CA, and a CA without a key usage extension.
        trusted.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        trusted.verify_flags &= ~ssl.VERIFY_X509_STRICT
        connection = HTTPSConnection(host, 8001, timeout=seconds, context=trusted)
        headers["Authorization"] = f"Bearer {TOKEN.read_text().strip()}"
    with closing(connection):
        body = json.dumps(change) if change else None
        connection.request("POST" if change else "GET", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


@cache
def log_once(message: str) -> None:
    """Print a message unless it was printed before."""
    sys.stderr.write(f"{message}\n")


def converge(release: Release) -> None:
    """Change the members, and exit with an error if the change endangers the quorum."""
    started_at = time.monotonic()
    while True:
        elapsed = time.monotonic() - started_at
        try:
            joining = release.reconcile()
        except UnfinishedError as error:
            log_once(str(error))
            surplus = sorted(release.leaving | release.stranded)
            if release.awaited and elapsed > TOTAL_SECONDS:
                awaited = ", ".join(sorted(release.awaited))
                sys.exit(f"Without {awaited}, a restart would lose the quorum. {RESTART_ADVICE}")
            if surplus and elapsed > TOTAL_SECONDS:
                advice = STRANDED_ADVICE if release.stranded else LEAVING_ADVICE
                sys.exit(f"Cannot remove {', '.join(surplus)}. {advice}")
            is_repair = isinstance(error, NoLeaderError) and not (surplus or release.awaited)
            limit = START_SECONDS if is_repair else TOTAL_SECONDS
        else:
            if not joining:
                return
            log_once(f"waiting for {', '.join(sorted(joining))}")
            limit = START_SECONDS if release.leaving else TOTAL_SECONDS
        if elapsed > limit:
            log_once(f"gave up after {limit} s; check the members with `anchor doctor`")
            return
        time.sleep(1)


def main(name: str, domain: str, count: str, order: str | None = None, template: str = "") -> None:
    """Do nothing before the first install, when Argo CD runs the job too."""
    # Process 1 ignores SIGTERM by default, and would work against the job that replaces it.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    if current_count := os.environ.get("CURRENT_COUNT"):
        restarts = template != os.environ.get("CURRENT_TEMPLATE")
        release = Release(name, domain, int(count), int(current_count), order if restarts else None)
        # If a pod still responds without TLS, the change to strict is stuck and may be undone.
        if os.environ.get("CURRENT_SECURITY") == "strict" and not release.statuses():
            sys.exit(f"With secure=false, anyone could read this release's data. {OPENING_ADVICE}")
        converge(release)


if __name__ == "__main__":
    main(*sys.argv[1:])
