"""The state of each instance of a service, as a pure function of the keys at one revision.

Other tools take every key below the services' root for a healthy instance. So what else is known of
``services/web/ID`` is below ``instance-states/services/web/ID/``:

``record``       A ``StateRecord`` of the last change of health. A graceful stop deletes it. It
                 outlives the session, and has a long TTL, which the registration rarely refreshes.
``standby``      An empty key that is on the session in place of the instance's key. It tells a
                 failing instance from a lost one, and its deletion wakes the registration.
``maintenance``  An operator's ``StateRecord``. To end maintenance, the operator writes ``ENDING``
                 with a short TTL, so that the instance does not look lost until it has noticed.

The first row that applies gives the state. An instance without any key was stopped.

==========================  ===========
the instance's key          healthy
a maintenance key           maintenance
a failure, and ``standby``  failing, or starting if the record says so
a record, and ``ENDING``    maintenance
a record                    lost
==========================  ===========
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions import instances
from anchor.conventions.defaults import INSTANCE_TTL_SECONDS

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.conventions.instances import Instance

PREFIX = b"instance-states/"
HEALTHY, STARTING, FAILING, LOST = "healthy", "starting", "failing", "lost"
MAINTENANCE, REPLACED = "maintenance", "replaced"
STATES = HEALTHY, STARTING, FAILING, LOST, MAINTENANCE
"""What the keys tell. Only their history tells that a lost instance was ``REPLACED``."""
DOWN, DEGRADED, STOPPED = "down", "degraded", "stopped"
VERDICTS = DOWN, DEGRADED, STARTING, MAINTENANCE, STOPPED, HEALTHY
"""What a service can be, from worst to best. Only ``HEALTHY`` counts as ok."""
PROBLEMS = DOWN, DEGRADED

TTL_SECONDS = INSTANCE_TTL_SECONDS  # of an instance's key, by default
FORGET_SECONDS = 24 * 3600  # the TTL of a record
STARTING_SECONDS = 60  # how long a server may take to start
REFRESH_SECONDS = 6 * 3600
ENDING, ENDING_SECONDS = b"", 15
MAX_OUTPUT_CHARACTERS = 300


class StateKeys(NamedTuple):
    """The keys that accompany an instance's key. Each ends with the name of its field."""

    record: bytes
    standby: bytes
    maintenance: bytes


@dataclass(frozen=True, slots=True)
class StateRecord:
    """The value of a record key or maintenance key. ``since`` is by its writer's clock."""

    instance: Instance
    state: str
    since: datetime
    output: str = ""
    was_healthy: bool = False
    ttl_seconds: float = TTL_SECONDS
    is_starting: bool = False  # It is not a state, because 0.12.0 would show that as lost.

    def encode(self) -> bytes:
        """Return the record as a JSON object, which includes the value of the instance's key."""
        value = instances.encode(self.instance, self.instance.since or self.since)
        fields = {
            "state": self.state,
            "since": instances.format_time(self.since),
            "output": _excerpt(self.output),
            "was_healthy": self.was_healthy,
            "is_starting": self.is_starting,
            "ttl": self.ttl_seconds,
            "instance": json.loads(value),
        }
        return json.dumps(fields, ensure_ascii=False).encode()


@dataclass(frozen=True, slots=True)
class InstanceState:
    """An instance, its own ``key``, and one of ``STATES``. ``since`` is None if it is unknown.

    ``output`` is one line: why the check fails, how the command ended, or the operator's reason.
    """

    key: bytes
    instance: Instance
    state: str
    since: datetime | None
    output: str = ""
    was_healthy: bool = True
    ttl_seconds: float = TTL_SECONDS  # known only for a lost instance

    @property
    def is_fallback(self) -> bool:
        """Whether it has served and left against its will, so that a floor may list it."""
        return self.was_healthy and self.state in {FAILING, LOST}

    def fields(self) -> dict[str, object]:
        """Return the instance and its state for JSON."""
        since = self.since and instances.format_time(self.since)
        return self.instance.fields() | {"state": self.state, "since": since, "output": self.output}


def verdict_of(counts: Mapping[str, int]) -> str:
    """Return a service's verdict from the number of its instances in each state.

    Every view shows this verdict. A service that is just starting, or that an operator has taken
    out, is neither a problem nor ok.
    """
    if counts.get(FAILING) or counts.get(LOST):
        return DEGRADED if counts.get(HEALTHY) else DOWN
    return next((each for each in (HEALTHY, STARTING, MAINTENANCE) if counts.get(each)), STOPPED)


def state_prefix(prefix: bytes) -> bytes:
    """Return the prefix of the state keys for the prefix of a root or of one service."""
    return PREFIX + prefix


def state_keys(key: bytes) -> StateKeys:
    """Return the state keys for an instance's key."""
    return StateKeys(*(b"%b/%b" % (PREFIX + key, name.encode()) for name in StateKeys._fields))


def instance_key(key: bytes) -> bytes | None:
    """Return the instance's key for a state key, and None for any other key."""
    owner = key.removeprefix(PREFIX).rpartition(b"/")[0]
    return owner if key in state_keys(owner) else None


def parse_record(
    key: bytes, value: bytes | None, prefix: bytes | None = None
) -> StateRecord | None:
    """Parse a record about the instance with ``key``. Return None if it is absent or malformed."""
    if not value or len(value) > 2 * instances.MAX_VALUE_BYTES:
        return None
    try:
        fields = json.loads(value)
        encoded = json.dumps(fields["instance"], ensure_ascii=False).encode()
        return StateRecord(
            instances.parse(key, encoded, prefix),
            str(fields["state"]),
            datetime.fromisoformat(fields["since"]).astimezone(UTC),
            _excerpt(fields["output"]),
            fields["was_healthy"] is True,
            float(fields.get("ttl", TTL_SECONDS)),  # 0.6.0 does not write it.
            fields.get("is_starting") is True,
        )
    except ValueError, TypeError, KeyError, OverflowError, RecursionError:
        return None


def states_of(
    keys: Mapping[bytes, bytes], root: bytes, left_at: Mapping[bytes, datetime] | None = None
) -> list[InstanceState]:
    """Return the instances below ``root``, sorted by service and ID, without malformed ones.

    ``keys`` has the full keys below a prefix and below its ``state_prefix``, with their values.

    No key tells when a session expired. A reader that knows it from a watch or from the history
    passes ``left_at``, the last removal of each instance's key and standby key. Otherwise such an
    instance has no ``since``.
    """
    owners = {instance_key(key) or key for key in keys}
    found = (_state_of(key, keys, root, left_at or {}) for key in owners if key.startswith(root))
    return sorted(filter(None, found), key=lambda each: (each.instance.service, each.instance.id))


def _state_of(  # noqa: PLR0911 - one for each row of the table
    key: bytes, keys: Mapping[bytes, bytes], root: bytes, left_at: Mapping[bytes, datetime]
) -> InstanceState | None:
    if key in keys:
        try:
            instance = instances.parse(key, keys[key], root)
        except ValueError:
            return None
        return InstanceState(key, instance, HEALTHY, instance.since)
    names = state_keys(key)
    if record := parse_record(key, keys.get(names.maintenance), root):
        return InstanceState(key, record.instance, MAINTENANCE, record.since, record.output)
    if not (record := parse_record(key, keys.get(names.record), root)):
        return None
    if record.state == FAILING and names.standby in keys:
        state = STARTING if record.is_starting else FAILING
        return InstanceState(
            key, record.instance, state, record.since, record.output, record.was_healthy
        )
    if keys.get(names.maintenance) == ENDING:
        return InstanceState(key, record.instance, MAINTENANCE, None, "the maintenance is ending")
    since: datetime | None
    if record.state == LOST:  # The registration has reported a crash.
        since, output = record.since, record.output
    else:  # The record describes the state before the session expired.
        removals = (left_at[each] for each in (key, names.standby) if each in left_at)
        since, output = max(removals, default=None), ""
    return InstanceState(
        key, record.instance, LOST, since, output, record.was_healthy, record.ttl_seconds
    )


def _excerpt(output: str) -> str:
    return instances.NOT_TEXT.sub(" ", output[:MAX_OUTPUT_CHARACTERS])
