"""``report``: records under a rollout's name what a process has accepted or rejected.

The records are those of :mod:`anchor.conventions.rollouts`. Each process keeps a ``Status`` on a
session. A rejection is also an ``Attempt``, which outlives the process, because one that cannot
start would otherwise leave no trace. All workers of a program on one machine share that record.

A process that accepts keys deletes the earlier failures that are over: those of its own program on
its machine, and those with other keys.
"""

from __future__ import annotations

import hashlib
import json
import logging
import os
import socket
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.client.config.fallback import RESPONSE_SECONDS
from anchor.client.config.mirror import tree_of
from anchor.client.core.backoff import jittered
from anchor.client.core.retry import TimeBudget
from anchor.client.core.sessions import CLOSE_SECONDS, IdempotentWriter, open_session
from anchor.client.errors import ClientError, DecryptionError
from anchor.client.http.connections import JSON_CONTENT, Request
from anchor.client.http.responses import is_session_lost
from anchor.client.transactions import Key, outcome_of
from anchor.conventions import rollouts
from anchor.conventions.defaults import LOCK_TTL_SECONDS
from anchor.conventions.rollouts import ATTEMPTS, CURRENT, FAILED, HOSTS, Attempt, Status

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.client.config.layers import Layers
    from anchor.client.config.mirror import Mirror, Rejection
    from anchor.client.config.snapshot import ConfigSnapshot
    from anchor.client.core.operations import Operations
    from anchor.client.core.retry import RetryingCaller
    from anchor.client.core.sessions import Session

RENEW_SECONDS = LOCK_TTL_SECONDS / 3
MAX_DELETIONS = 100  # in one transaction

_log = logging.getLogger("anchor.client")


class Reporter:
    """Writes the records of one configuration. After a fork, the child calls ``run`` again."""

    def __init__(self, name: object, layers: Layers[Any]) -> None:
        if not isinstance(name, str) or not name.strip("/"):
            raise ValueError(f"report must be a name such as 'rollouts/shop', not {name!r}")
        self._name, self._root, self._layers = name, rollouts.root_of(name), layers
        if any(self._root.startswith(each) or each.startswith(self._root) for each in layers.tags):
            raise ValueError(
                f"report={name!r} overlaps {layers.label!r}, so each report could change the "
                "configuration; choose a name outside its prefixes"
            )
        self._sessions: dict[int, Session] = {}  # by process, so that a child leaves its parent's
        self._has_warned = False  # since the last report that succeeded

    async def run(self, operations: Operations[Any], mirror: Mirror[Any]) -> None:
        """Keep the status current until the runtime stops. A lasting failure is logged once."""

        def outcome() -> object:
            return tree_of(mirror.checked), mirror.rejection

        status, described = _new_status(), None
        written = 0  # the revision of the status key, or 0 if it is outdated
        while True:
            if outcome() != described:
                checked, accepted, rejection = mirror.last_check()
                described, written = (tree_of(checked), rejection), 0
                describe = partial(self._describe, status, checked, accepted, rejection)
                status = await mirror.runtime.run_blocking(describe)
            try:
                session, revisions = await self._renew(operations)
                if not written or revisions != [written]:
                    key = Key(self._root + HOSTS + os.fsencode(status.host))
                    put = {**key.put(rollouts.encode(status)), "session": session.id}
                    written = await self._write(operations, status, put)
                self._has_warned = False
            except ClientError as error:
                self._warn(error)
            await mirror.runtime.wait_until(
                lambda: outcome() != described,  # noqa: B023 - called before the next round
                RENEW_SECONDS / 2 + jittered(RENEW_SECONDS / 2),
            )

    async def record_start(
        self,
        operations: Operations[Any],
        stored: ConfigSnapshot[Any],
        accepted: int,
        rejection: Rejection | None,
    ) -> None:
        """Update the failures at the start, because the process may end before ``run`` can."""
        try:
            await self._write(
                operations, self._describe(_new_status(), stored, accepted, rejection)
            )
        except ClientError as error:
            self._warn(error)

    async def close(self, operations: Operations[Any]) -> None:
        """Delete the status, after ``run`` has ended. If that fails, it expires."""
        if session := self._sessions.pop(os.getpid(), None):
            session.caller = _caller_of(operations)  # The connections of ``run`` are closed.
            await session.close(TimeBudget.start(CLOSE_SECONDS))

    def _warn(self, error: ClientError) -> None:
        if not self._has_warned:
            label = self._layers.label
            _log.warning("the configuration %r cannot report to %r: %s", label, self._name, error)
        self._has_warned = True

    def _describe(
        self, last: Status, stored: ConfigSnapshot[Any], accepted: int, rejection: Rejection | None
    ) -> Status:
        """Return the status after a check. ``accepted`` is 0 if no keys have worked."""
        keys = self._layers.split(tree_of(stored))
        digests = {os.fsdecode(p): rollouts.digest_of(keys.get(p, {})) for p in self._layers.tags}
        state, error = (FAILED, _reason(rejection)) if rejection else (CURRENT, "")
        return replace(
            last, state=state, error=error, prefixes=digests,
            revision=accepted, version=stored.revision,
        )  # fmt: skip

    async def _renew(self, operations: Operations[Any]) -> tuple[Session, object]:
        """Return the renewed session or a new one, and the revisions of its keys."""
        budget = TimeBudget.start(RESPONSE_SECONDS)
        if session := self._sessions.get(os.getpid()):
            try:
                return session, await session.renew(budget)
            except ClientError as error:
                if not is_session_lost(error):
                    raise
        session = await open_session(_caller_of(operations), LOCK_TTL_SECONDS, budget)
        self._sessions[os.getpid()] = session
        return session, None

    async def _write(
        self, operations: Operations[Any], status: Status, *puts: Mapping[str, Any]
    ) -> int:
        """Record the failure or delete those that are over. Return the write's revision, or 0."""
        program = ascii((status.machine, Path(*sys.argv[:1]).name, sorted(status.prefixes)))
        own_id = hashlib.sha256(program.encode()).hexdigest()[:16]
        failures = await self._read_failures(operations, status)
        if status.state == FAILED:
            failure = Attempt(
                id=own_id, host=status.host, machine=status.machine, process=status.process,
                revision=status.version, prefixes=status.prefixes, changed=[*status.prefixes],
                good=status.revision or max((each.good for each in failures.values()), default=0),
                error=status.error,
            )  # fmt: skip
            writes = [Key(self._root + ATTEMPTS + own_id.encode()).put(rollouts.encode(failure))]
        else:
            writes = [
                Key(key).delete()
                for key, each in failures.items()
                if each.revision <= status.version
                and (each.id == own_id or each.prefixes != status.prefixes)
            ][:MAX_DELETIONS]
        if not (puts or writes):
            return 0
        body = json.dumps({"then": [*puts, *writes]}).encode()
        writer = IdempotentWriter(_caller_of(operations), None)
        request, budget = (
            Request("POST", "/txn", body, JSON_CONTENT),
            TimeBudget.start(RESPONSE_SECONDS),
        )
        return outcome_of(await writer.write(request, budget)).revision

    async def _read_failures(
        self, operations: Operations[Any], status: Status
    ) -> dict[bytes, Attempt]:
        """Return the failures of the applications that have the same prefixes, by their keys."""
        reader = operations.item_reader(self._root + ATTEMPTS, None, None, RESPONSE_SECONDS)
        failures = {}
        while (entry := await reader.next()) is not None:
            found = rollouts.decode(Attempt, entry.value)
            if found and found.machine and found.prefixes.keys() == status.prefixes.keys():
                failures[entry.key] = found
        return failures


def _new_status() -> Status:
    """Name the process. Containers can have the same host name and process ID."""
    machine, process = socket.gethostname() or "localhost", os.urandom(8).hex()
    return Status(f"{machine}:{os.getpid()}-{process[:4]}", process=process, machine=machine)


def _reason(rejection: Rejection) -> str:
    """Return only names, because the message of the application's exception may quote a value."""
    if isinstance(rejection, DecryptionError):
        return f"the application cannot decrypt the key {os.fsdecode(rejection.key)!r}"
    where = f" in {', '.join(rejection.fields)}" if rejection.fields else ""
    return f"the application rejects the keys: {type(rejection.__cause__).__name__}{where}"


def _caller_of(operations: Operations[Any]) -> RetryingCaller:
    return operations._caller  # noqa: SLF001 - the client's own writes would outlast ``close``
