"""The state of a node as etcd reports it: Status, Alarm and its health."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, cast

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.health_pb2 import HealthCheckRequest, HealthCheckResponse
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError
from anchor.system import aligned_timers
from anchor.system.numeric_id import numeric_id

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from anchor.etcd.context import ServiceContext
    from anchor.node.store import Store

ETCD_VERSION = "3.5.24"
"""The etcd version that anchor reports.

kube-apiserver uses watch progress requests from 3.5.13 on, and kubeadm requires 3.5.24.
"""

ETCD_CLUSTER_VERSION = "3.5.0"
"""The cluster version, in which etcd always reports a patch level of 0."""

DISARM_SECONDS = 4.0  # etcdctl gives up after 5 s
POLL_SECONDS = 0.1


class ClusterService:
    """Status, Alarm, and the Auth methods for a node without ``--secure``."""

    def __init__(self, context: ServiceContext) -> None:
        self._context = context

    def status(self, _request: pb.StatusRequest) -> pb.StatusResponse:
        """Return this node's status."""
        context = self._context
        status = cast("Mapping[str, Any]", context.store.admin.status())
        leader_id = status["leader_id"]
        size_bytes = status["disk"]["used_bytes"]
        errors = [] if leader_id else ["etcdserver: no leader"]
        errors += [f"memberID:{each.memberID} alarm:NOSPACE " for each in self._alarms()]
        return pb.StatusResponse(
            header=context.header(),
            version=ETCD_VERSION,
            dbSize=size_bytes,
            dbSizeInUse=size_bytes,
            leader=0 if leader_id is None else numeric_id(leader_id),
            raftIndex=status["commit_index"],
            raftTerm=status["term"],
            raftAppliedIndex=status["applied_index"],
            errors=errors,
            isLearner=status["role"] == "learner",
        )

    def alarm(self, request: pb.AlarmRequest) -> pb.AlarmResponse:
        """List the alarms, or confirm that one has ended.

        An alarm lasts exactly as long as its cause, so no request changes anything.
        """
        if request.action == pb.AlarmRequest.GET:
            alarms = self._alarms()
        elif request.action == pb.AlarmRequest.DEACTIVATE:
            alarms = self._wait_for_end(
                pb.AlarmMember(memberID=request.memberID, alarm=request.alarm)
            )
        else:
            raise EtcdError(
                Code.UNIMPLEMENTED, "activating alarms is not supported; see `anchor.pyz help etcd`"
            )
        return pb.AlarmResponse(header=self._context.header(), alarms=alarms)

    def _alarms(self) -> list[pb.AlarmMember]:
        names = self._context.store.admin.members_out_of_space()
        return [pb.AlarmMember(memberID=numeric_id(name), alarm=pb.NOSPACE) for name in names]

    def _wait_for_end(self, alarm: pb.AlarmMember) -> list[pb.AlarmMember]:
        """Return the alarm if it was active. Space that was just freed takes a moment to count."""
        if alarm not in self._alarms():
            return []
        deadline = time.monotonic() + DISARM_SECONDS
        while alarm in self._alarms():
            if time.monotonic() >= deadline:
                raise EtcdError(
                    Code.FAILED_PRECONDITION,
                    f"member {alarm.memberID:x} is still out of space; delete keys, free disk "
                    "space or raise --quota-bytes, and the NOSPACE alarm clears automatically",
                )
            gevent.sleep(POLL_SECONDS)
        return [alarm]

    def authenticate(self, _request: pb.AuthenticateRequest) -> pb.AuthenticateResponse:
        """Fail with the error after which etcd clients continue without a token."""
        raise server_error(Code.FAILED_PRECONDITION, "authentication is not enabled")

    def auth_status(self, _request: pb.AuthStatusRequest) -> pb.AuthStatusResponse:
        """Report that auth is disabled."""
        return pb.AuthStatusResponse(header=self._context.header())


# --------------------------------------------------------------------- health
# The health of a node as etcd defines it, for ``GET /health`` and for ``grpc.health.v1``.

WATCH_POLL_SECONDS = 1.0


def health_failure(
    store: Store, timeout_seconds: float, *, serializable: bool, excluded: Collection[str]
) -> str:
    """Return etcd's reason why the node is unhealthy, or "" if it is healthy.

    A ``serializable`` check needs no leader. ``excluded`` names the alarms to ignore. The reason
    names no member, because probes are not authenticated.
    """
    if "NOSPACE" not in excluded and store.admin.members_out_of_space():
        return "ALARM NOSPACE"
    if not serializable and store.state.leader_id is None:
        return "RAFT NO LEADER"
    consistency = Consistency.STALE if serializable else Consistency.LINEARIZABLE
    try:
        store.read(b"", consistency, timeout_seconds)
    except NodeError as error:
        return f"RANGE ERROR:{to_etcd_error(error).text}"
    return ""


class HealthService:
    """``grpc.health.v1``. As in etcd, the only service name is "", and it needs no leader."""

    def __init__(self, context: ServiceContext) -> None:
        self._context = context

    def check(self, request: HealthCheckRequest) -> HealthCheckResponse:
        """Report whether the node serves serializable reads."""
        if request.service:
            raise EtcdError(Code.NOT_FOUND, "unknown service")
        return self._response(request)

    def watch(
        self, requests: Iterator[HealthCheckRequest], send: Callable[[HealthCheckResponse], None]
    ) -> None:
        """Send the status now and after every change."""
        request, sent = next(requests, HealthCheckRequest()), None
        while True:
            response = self._response(request)
            if response != sent:
                send(sent := response)
            gevent.sleep(aligned_timers.until(WATCH_POLL_SECONDS))

    def _response(self, request: HealthCheckRequest) -> HealthCheckResponse:
        if request.service:
            return HealthCheckResponse(status=HealthCheckResponse.SERVICE_UNKNOWN)
        store, timeout_seconds = self._context.store, self._context.timeout_seconds
        if health_failure(store, timeout_seconds, serializable=True, excluded={"NOSPACE"}):
            return HealthCheckResponse(status=HealthCheckResponse.NOT_SERVING)
        return HealthCheckResponse(status=HealthCheckResponse.SERVING)
