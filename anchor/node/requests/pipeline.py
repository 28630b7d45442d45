"""Admits client requests, queues them for Raft, and completes them.

A write passes the admission checks, joins a batch in the replica's write queue, and completes when
this node has applied that batch. A read waits for a read index, unless it is stale or covered by
the leader lease. Its key is looked up only when its callback is about to run, so a queued read
holds no value, and the result matches the node's revision during the callback.
"""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING

import gevent

from anchor.event_loop.internal_errors import CLIENT_MESSAGE, report
from anchor.event_loop.permanent import notify
from anchor.event_loop.request_trace import delivery
from anchor.fsm import BatchOutcome, Result, decode_value
from anchor.fsm.encoding.commands import decode_renewal
from anchor.fsm.encoding.records import KEY_PREFIX
from anchor.node.consistency import Consistency
from anchor.node.membership.protocol_version import below_base_message
from anchor.node.requests import cancellation
from anchor.node.requests.completions import CompletionQueue, PendingRequest, mark_sent
from anchor.node.requests.request import Read, Txn, WriteAll, WriteKey
from anchor.raft import Role
from anchor.replica.errors import (
    CommitUnknown,
    NodeError,
    NoLeader,
    PartialBatchError,
    PermissionsChanged,
    ReadFailed,
    RequestTimeout,
    Stalled,
    StalledWrite,
    UpgradeInProgress,
    WrongCluster,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.membership.single_node import SingleNodeGuard
    from anchor.node.monitoring.apply_stall import ApplyStall
    from anchor.node.monitoring.stats import RequestStats
    from anchor.node.requests.completions import Completion
    from anchor.node.requests.renewals import Renewals
    from anchor.node.requests.request import OnDone, Request, WriteRequest
    from anchor.node.work_loop import WorkLoop
    from anchor.raft import Configuration


_STALE, _LEASE = Consistency.STALE, Consistency.LEASE
# One iteration of the event loop can read a renewal from each connection. Responses must keep up.
_RENEWALS_PER_ITERATION = 1000
_NOT_REPLAYED = (
    "this node has no data until it replays its log, for which it needs a leader; use another "
    "node, or stop this one and run `recover --show`"
)


class RequestPipeline:
    """Implements the ``submit`` of a node's store."""

    def __init__(  # noqa: PLR0913 - one argument for each admission check
        self,
        loop: WorkLoop,
        dependencies: NodeDependencies,
        *,
        space: DiskSpaceMonitor,
        cluster_check: SingleNodeGuard,
        apply_stall: ApplyStall,
        renewals: Renewals,
        metrics: RequestStats,
    ) -> None:
        self._loop = loop
        self._replica = loop.replica
        self._machine = dependencies.machine
        self._space = space
        self._cluster_check = cluster_check
        self._apply_stall = apply_stall
        self._renewals = renewals
        self._metrics = metrics
        self._open_transactions = 0
        self._is_below_base = dependencies.raft.configuration.is_below_base
        self._replay_index = _replay_index(dependencies)
        # Separate queues, so that a lease renewal never waits behind writes or large reads.
        self._completed_renewals = CompletionQueue(
            self._complete_writes, loop.waits.split_write, _RENEWALS_PER_ITERATION
        )
        self._completed_writes = CompletionQueue(self._complete_writes, loop.waits.split_write)
        self._completed_reads = CompletionQueue(self._complete_reads, loop.waits.split_read)
        self._replica.track_requests(on_dispatch=mark_sent, drop_abandoned=self._drop_abandoned)

    def configuration_changed(self, configuration: Configuration) -> None:
        """Reject requests from now on if the cluster's protocol is too old, or stop doing so."""
        self._is_below_base = configuration.is_below_base

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Start a request. ``on_done`` is called later with its result or a NodeError."""
        if isinstance(request, Read):
            try:
                self._start_read(request, on_done)
            except Exception as error:  # noqa: BLE001 - every request must complete
                self._completed_reads.add((request, on_done, None, _as_outcome(error, ReadFailed)))
            return
        pending = PendingRequest(request, on_done, self._completed_writes)
        if type(request) is Txn:
            if not self._open_transactions:
                self._machine.recent.awaited_revision = self._machine.revision
            self._open_transactions += 1
        try:
            if (
                type(request) is WriteKey
                and request.key is None
                and (renewal := decode_renewal(request.command))
            ):
                pending = PendingRequest(request, on_done, self._completed_renewals)
                self._start_renewal(request, renewal.session, pending)
            else:
                self._start_write(request, pending)
        except Exception as error:  # noqa: BLE001 - as above
            pending.resolve(_as_outcome(error))

    def _drop_abandoned(self) -> None:
        """Time out the reads, and the writes that no leader has, whose clients have gone."""
        replica, now, has_found = self._replica, time.monotonic(), False
        waiters = [*replica.writes.unsent_waiters(), *replica.reads.waiters()]
        for each in waiters:
            if type(each) is PendingRequest and _is_abandoned(
                each.request, now - each.started_at, len(waiters)
            ):
                each.deadline, has_found = now, True
        if has_found:
            replica.expire(now)

    def _start_renewal(self, request: WriteKey, session: int, pending: PendingRequest) -> None:
        if self._replica.raft.role is Role.LEADER or self._is_below_base:
            self._check_write(request)
        else:  # The state of a follower's disk does not matter.
            self._loop.check_serving()
        fall_back = partial(_run_step, self._start_write, request, pending)
        self._renewals.renew(request.command, session, pending, fall_back)

    def _start_write(self, request: WriteRequest, pending: PendingRequest) -> None:
        if self._space.needs_cleanup:
            wait = partial(self._wait_for_space, self._machine.access_version)
            gevent.spawn(_run_step, wait, request, pending)
        else:
            self._admit_write(request, pending)

    def _wait_for_space(
        self, access_version: int, request: WriteRequest, pending: PendingRequest
    ) -> None:
        """Delay a write that adds data while the node reclaims disk space. Blocks the greenlet."""
        self._loop.check_serving()
        self._space.wait_for_cleanup(_commands_of(request), request.timeout_seconds)
        if self._machine.access_version != access_version:
            # The write queue rejects outdated authorizations, but this write was not in it.
            raise PermissionsChanged("permissions changed meanwhile")
        if _is_abandoned(request, time.monotonic() - pending.started_at, 1):
            raise RequestTimeout(cancellation.CLIENT_GONE)
        self._admit_write(request, pending)

    def _admit_write(self, request: WriteRequest, pending: PendingRequest) -> None:
        self._check_write(request)
        writes = self._replica.writes
        if isinstance(request, WriteKey):
            self._replica.write(request.command, request.key, pending, request.author)
        elif isinstance(request, Txn):
            writes.add_transaction(request.command, request.keys, pending, request.author)
        else:
            writes.add_batch(request.commands, pending, request.author)
        if not writes.is_blocked:  # otherwise the end of that round runs the replica
            self._loop.wake()

    def _check_write(self, request: WriteRequest) -> None:
        self._loop.check_serving()
        if self._cluster_check.reason:
            raise WrongCluster(self._cluster_check.reason)
        if self._is_below_base:
            self._check_protocol()
        if self._space.rejects_writes or self._space.alarms:
            for command in _commands_of(request):
                self._space.admit(command)
        if self._apply_stall.reason:
            raise StalledWrite(self._apply_stall.reason)

    def _check_protocol(self) -> None:
        """Raise UpgradeInProgress, unless this node leads and so is about to raise the protocol."""
        raft = self._replica.raft
        if raft.role is not Role.LEADER:
            raise UpgradeInProgress(below_base_message(raft.configuration))

    def _complete_writes(self, completions: list[Completion]) -> int:
        now, metrics = time.monotonic(), self._metrics
        for completion in completions:
            request, on_done, pending, decided = completion
            outcome, count = decided, 1
            if type(request) is WriteAll:
                outcome, count = _batch_outcome(decided), len(request.commands)
            elif type(request) is Txn:
                self._end_transaction(outcome)
            if isinstance(outcome, NodeError):
                metrics.write_failed(outcome, count)
            elif pending is not None:
                seconds = now - pending.started_at
                metrics.writes.add(seconds, count)
                # Only a transaction's response is expensive. A cancelled Lock needs its put's.
                is_late_txn = seconds >= cancellation.MIN_WAIT_SECONDS and type(request) is Txn
                if is_late_txn and _is_abandoned(request, seconds, len(completions)):
                    outcome = CommitUnknown(cancellation.CLIENT_GONE)
            delivery.completion = completion
            notify(on_done, outcome)
        return 0

    def _end_transaction(self, outcome: object) -> None:
        """Keep only the changes that later responses read. They follow in revision order."""
        self._open_transactions -= 1
        if not self._open_transactions:
            self._machine.recent.awaited_revision = None
        elif type(outcome) is Result:
            self._machine.recent.awaited_revision = outcome.revision - 1

    def _start_read(self, request: Read, on_done: OnDone) -> None:
        consistency = request.consistency
        error: NodeError | None = None
        if consistency is _STALE and not (self._replay_index and self._awaits_replay()):
            pass  # Allowed even in the wrong cluster, so that its data can be rescued.
        elif consistency is _STALE and self._replica.raft.leader_id is None:
            error = NoLeader(_NOT_REPLAYED)
        elif self._cluster_check.reason:
            error = WrongCluster(self._cluster_check.reason)
        elif consistency is _LEASE and self._loop.lease_covers_now():
            pass
        elif self._apply_stall.reason:
            error = Stalled(self._apply_stall.reason)
        elif self._loop.is_serving:
            if self._is_below_base:  # An older leader would not confirm the read.
                self._check_protocol()
            pending = PendingRequest(request, on_done, self._completed_reads)
            self._replica.read(pending, lease=consistency is _LEASE)
            if not (self._replica.reads.is_blocked or pending.is_decided):
                self._loop.wake()
            return
        self._completed_reads.add((request, on_done, None, error))

    def _awaits_replay(self) -> bool:
        last_index = self._replica.raft.last_log_index  # A new leader may have truncated the log.
        if self._machine.applied_index >= min(self._replay_index, last_index):
            self._replay_index = 0
        return self._replay_index > 0

    def _complete_reads(self, completions: list[Completion]) -> int:
        try:
            self._loop.check_serving()
            outcomes, size_bytes = self._look_up(completions)
        except Exception as error:  # noqa: BLE001 - every request must complete
            failure = self._loop.read_guard.convert(error) or _as_outcome(error, ReadFailed)
            if type(failure) is ReadFailed and len(completions) > 1:  # One key may be the cause.
                return sum(self._complete_reads([each]) for each in completions)
            outcomes, size_bytes = [failure] * len(completions), 0
        for completion, outcome in zip(completions, outcomes, strict=True):
            delivery.completion = completion
            notify(completion[1], outcome)
        return size_bytes

    def _look_up(self, completions: list[Completion]) -> tuple[list[object], int]:
        """Return the outcome of each read, and the total size of the records."""
        began, oldest = time.monotonic(), completions[0][2]
        if oldest is not None and began - oldest.started_at >= cancellation.MIN_WAIT_SECONDS:
            _fail_abandoned_reads(completions, began)
        keys = [each[0].key for each in completions if each[3] is None]
        records = iter(self._machine.get_records(keys) if keys else ())
        now, revision, metrics = time.monotonic(), self._machine.revision, self._metrics
        outcomes: list[object] = []
        size_bytes = 0
        for _, _, pending, error in completions:
            if error is not None:
                outcomes.append(error)
                continue
            record = next(records)
            if record is None:
                outcomes.append((None, revision))
            else:
                size_bytes += len(record)
                outcomes.append((decode_value(record), revision))
            if pending is not None:
                metrics.reads.add(now - pending.started_at)
            else:
                metrics.count_immediate_read()
        delivery.lookup_seconds = now - began
        return outcomes, size_bytes


def _is_abandoned(request: Request | None, waited_seconds: float, waiting: int) -> bool:
    """Return whether a request's client has gone, and the request serves nobody else."""
    if request is None or isinstance(request, WriteAll):
        return False
    if not cancellation.has_client_gone(request.requester, waited_seconds, waiting):
        return False
    return isinstance(request, Read) or cancellation.may_drop(request.command)


def _fail_abandoned_reads(completions: list[Completion], now: float) -> None:
    for position, (request, on_done, pending, error) in enumerate(completions):
        if pending is None or error is not None:
            continue
        if _is_abandoned(request, now - pending.started_at, len(completions)):
            timeout = RequestTimeout(cancellation.CLIENT_GONE)
            completions[position] = request, on_done, pending, timeout


def _run_step(step: Callable[..., None], request: WriteRequest, pending: PendingRequest) -> None:
    """Run a step of a write's admission. If it raises, the write completes with the error."""
    try:
        step(request, pending)
    except Exception as error:  # noqa: BLE001 - every request must complete
        pending.resolve(_as_outcome(error))


def _replay_index(dependencies: NodeDependencies) -> int:
    """Return the entry that a starting node must apply before it serves stale reads, or 0.

    Without an applied mark after the first write, as after a crash of 0.8.0, the node would report
    an empty store although its log has the keys.
    """
    state = dependencies.directory.state
    has_writes = dependencies.machine.revision > 1 or any(state.iterate(KEY_PREFIX))
    return 0 if has_writes else dependencies.raft.last_log_index


def _as_outcome(error: Exception, kind: type[NodeError] = NodeError) -> NodeError:
    """Return the error for the client. An unexpected one is logged instead of revealed."""
    if isinstance(error, NodeError):
        return error.with_traceback(None)  # its frames hold the request
    report("a request", error)
    return kind(CLIENT_MESSAGE)


def _commands_of(request: WriteRequest) -> list[bytes]:
    return [request.command] if isinstance(request, WriteKey | Txn) else request.commands


def _batch_outcome(outcome: object) -> object:
    """Return the outcome of a ``WriteAll``, which is an error if one of its commands aborted."""
    if isinstance(outcome, BatchOutcome) and (failed := outcome.first_aborted()):
        return PartialBatchError(*failed)
    return outcome
