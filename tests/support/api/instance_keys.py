"""The keys that a registration or an operator leaves for an instance in each state."""

from datetime import UTC, datetime

from anchor.conventions import instances
from anchor.conventions.instance_states import StateRecord, state_keys


def keys_of(service, address, state, output=""):
    instance, now = instances.new_instance(service, address, {}), datetime.now(UTC)
    key = f"services/{service}/{instance.id}".encode()
    names, note = state_keys(key), StateRecord(instance, state, now, output).encode()
    starting = StateRecord(instance, "failing", now, output, is_starting=True)
    keys = {names.record: StateRecord(instance, "healthy", now, was_healthy=True).encode()}
    keys |= {
        "healthy": {key: instances.encode(instance, now)},
        "starting": {names.record: starting.encode(), names.standby: b""},
        "failing": {names.record: note, names.standby: b""},
        "maintenance": {names.maintenance: note, names.standby: b""},
        "lost": {},
    }[state]
    return {name.decode(): value.decode() for name, value in keys.items()}
