"""etcd's Status and Alarm methods, and the Auth responses of a node without auth."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, cast

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.system.numeric_id import numeric_id

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.etcd.context import ServiceContext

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
