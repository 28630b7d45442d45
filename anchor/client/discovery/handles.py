"""The parts of a registration and of a service's view that are the same in both clients."""

from __future__ import annotations

import signal
import warnings
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.config.mirror import ConfigView, tree_of
from anchor.client.core.callbacks import check_callable
from anchor.client.core.sessions import MAX_TTL_SECONDS
from anchor.client.discovery.manager import log
from anchor.client.discovery.plan import DesiredState, RegistrationState
from anchor.client.errors import ConfigTimeout
from anchor.client.http.arguments import check_seconds, wrong_type
from anchor.client.http.fork_safety import detect_fork
from anchor.conventions import instance_states, instances
from anchor.conventions.instance_states import FAILING, HEALTHY, STARTING_SECONDS, StateRecord
from anchor.settings import MAX_MESSAGE_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from anchor.client.config.snapshot import ConfigSnapshot, ConfigUpdate
    from anchor.client.core.operations import Operations
    from anchor.client.discovery.manager import RegistrationManager
    from anchor.client.errors import ClientError
    from anchor.conventions.instances import Instance


TTL_SECONDS = instance_states.TTL_SECONDS
CLOSED = "the registration was closed"
_STOP_CODES = None, 0, 128 + signal.SIGINT, 128 + signal.SIGTERM


class BaseRegistration:
    """The registration of ``instance`` under ``key``."""

    _operations: Operations[Any]

    def __init__(  # noqa: PLR0913, PLR0917 - the arguments of ``register``
        self,
        service: str,
        address: str,
        meta: Mapping[str, str] | None,
        ttl: float,
        prefix: str,
        healthy: bool,  # noqa: FBT001 - as above
        on_error: Callable[[ClientError], object] | None,
    ) -> None:
        directory = _directory(prefix, service)
        self.instance = instances.new_instance(service, address, {} if meta is None else meta)
        self.key = directory + self.instance.id
        check_callable(on_error, "on_error")
        check_seconds(ttl, "ttl")
        if not 1 <= ttl <= MAX_TTL_SECONDS:
            raise ValueError(f"ttl must be from 1 to {MAX_TTL_SECONDS:g} seconds, not {ttl}")
        self._ttl_seconds = float(ttl)
        self._manager: RegistrationManager | None = None
        self._has_crashed = False
        starting = StateRecord(self.instance, FAILING, datetime.now(UTC), "not healthy yet")
        desired = self._healthy_state() if healthy else DesiredState(None, record=starting)
        starting_until = clock() + STARTING_SECONDS
        self._state = RegistrationState(self.key.encode(), on_error, desired, starting_until)

    def __repr__(self) -> str:
        return f"<Registration of {self.instance.address} as {self.key!r}>"

    @property
    def is_registered(self) -> bool:
        """Whether the key was this registration's at the last check, and its TTL has not passed."""
        detect_fork()
        if (manager := self._manager) is None or manager.is_ended:
            return False
        return self._state.is_held and clock() < manager.expires_at

    @property
    def error(self) -> ClientError | None:
        """Why the key cannot be updated, or None. Its ``code`` is "displaced" after a takeover."""
        return self._state.error

    @property
    def maintenance(self) -> str | None:
        """The operator's reason while maintenance keeps the instance out, or None."""
        record = self._state.maintenance
        return record.output if record else None

    def set_healthy(self, healthy: bool, reason: str = "") -> None:  # noqa: FBT001 - a setter
        """Add or remove the key in the background. ``reason`` is the message of a removal."""
        manager, old = self._started(), self._state.desired
        if manager.is_forked:
            warning = (
                f"set_healthy({healthy}) has no effect after a fork, because {self.key} belongs to "
                "the parent process; call it there, or use `anchor register` with a health check"
            )
            warnings.warn(warning, RuntimeWarning, stacklevel=2)
            return
        if healthy and old.value is None:
            manager.change(self._state, self._healthy_state())
        elif not healthy and not old.message:
            self._set_failing(reason)

    def _set_failing(self, reason: object, output: str = "", state: str = FAILING) -> None:
        """Remove the key, or update why it is absent. ``output`` goes only into the record."""
        old, message = self._state.desired, _message(reason, "the instance is unhealthy")
        if old.record is None:  # It is closed.
            return
        since = old.record.since if old.value is None else datetime.now(UTC)
        record = StateRecord(self.instance, state, since, output or message, old.record.was_healthy)
        # If the first verdict is bad, a predecessor's key must not outlive it.
        is_first = not old.message or (old.is_forced and old is not self._state.applied)
        desired = DesiredState(
            None, message, is_forced=old.value is None and is_first, record=record
        )
        self._started().change(self._state, desired)

    def _healthy_state(self) -> DesiredState:
        record = StateRecord(
            self.instance,
            HEALTHY,
            datetime.now(UTC),
            was_healthy=True,
            ttl_seconds=self._ttl_seconds,
        )
        return DesiredState(
            instances.encode(self.instance, record.since), is_forced=True, record=record
        )

    def _started(self) -> RegistrationManager:
        detect_fork()
        if self._manager is None:
            raise RuntimeError("the registration has not started; use `async with` or `await`")
        return self._manager

    async def _first_attempt(self) -> None:
        state = self._state
        if state.desired.value is not None:
            await self._started().wait_briefly(lambda: state.tried or state.error)

    async def _wait_registered(self, timeout: float | None) -> None:
        seconds = self._operations.timeout if timeout is None else timeout
        check_seconds(seconds, "timeout")
        manager, state = self._started(), self._state

        def is_done() -> bool:
            return self.is_registered and state.desired is state.applied

        def is_closed() -> bool:
            return state.desired.is_last or manager.is_ended

        if not is_closed():
            await manager.runtime.wait_until(lambda: is_done() or is_closed(), seconds)
        if is_closed():
            raise self._closed_error()
        if not is_done():
            text = f"{self.key} was not registered in {seconds:g} s"
            if (reason := self.maintenance) is not None:
                text += f", because it is in maintenance: {reason}"
            error = state.error or ConfigTimeout(text)
            raise error.with_traceback(None)

    def _closed_error(self) -> RuntimeError:
        return RuntimeError(f"the registration {self.key} is closed, or belongs to another process")

    def _release(self, reason: object) -> None:
        self._started().release(self._state, _message(reason, CLOSED), is_crash=self._has_crashed)

    def _note_exit(self, error: object) -> None:
        """Count an error as a crash, unlike an interrupt or a cancellation.

        Handlers of SIGTERM call ``sys.exit``, so that counts only if it reports a failed start.
        """
        record = self._state.desired.record
        has_given_up = isinstance(error, SystemExit) and error.code not in _STOP_CODES
        has_served = record is not None and record.was_healthy
        self._has_crashed = isinstance(error, Exception) or (has_given_up and not has_served)

    async def _close(self, reason: object) -> None:
        manager = self._started()
        self._release(reason)
        await manager.wait_briefly(lambda: manager.has_released(self._state))


def exit_reason(kind: type[BaseException] | None) -> str:
    """Return why a block ended. The exception's text is left out, because it may have secrets."""
    return CLOSED if kind is None else f"the program left the registration with {kind.__name__}"


def _message(reason: object, default: str) -> str:
    """Return one line that the cluster accepts as a message."""
    text = " ".join(str(reason or "").split())[:MAX_MESSAGE_BYTES]
    text = "".join(each if each.isprintable() else "?" for each in text)
    return text.encode()[:MAX_MESSAGE_BYTES].decode(errors="ignore") or default


def _directory(prefix: object, service: object) -> str:
    if not isinstance(prefix, str):
        raise wrong_type(prefix, "prefix", "a str")
    if not isinstance(service, str):
        raise wrong_type(service, "service", "a str")
    if not service:
        raise ValueError("the name of a service cannot be empty")
    return instances.service_prefix(prefix, service)


class BaseService[ConfigT: ConfigView[bytes]]:
    """The instances of the service ``name``, parsed from a configuration of its keys."""

    def __init__(
        self,
        open_config: Callable[..., ConfigT],
        name: str,
        prefix: str,
        on_change: Callable[[tuple[Instance, ...]], object] | None,
        on_error: Callable[[ClientError], object] | None,
    ) -> None:
        check_callable(on_change, "on_change")
        self.name = name
        self._prefix = _directory(prefix, name).encode()
        self._on_change = on_change
        self._parsed: dict[tuple[bytes, bytes], Instance | ValueError] = {}
        self._latest: tuple[Any, tuple[Instance, ...]] = (None, ())
        self._config = open_config(self._prefix, on_change=self._report, on_error=on_error)

    def __repr__(self) -> str:
        return f"<Service {self.name!r}>"

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The instances, sorted by ID. Reading never waits; an outage leaves the last ones."""
        return self._instances_in(self._config.snapshot())

    @property
    def staleness(self) -> float:
        """An upper bound, in seconds, on the age of any change that is not visible yet."""
        return self._config.staleness

    @property
    def error(self) -> ClientError | None:
        """Why updates are interrupted, or None."""
        return self._config.error

    def _instances_in(self, snapshot: ConfigSnapshot[bytes]) -> tuple[Instance, ...]:
        tree, found = self._latest
        if tree is not tree_of(snapshot):
            found = self._parse_all(snapshot.items())
            self._latest = tree_of(snapshot), found
        return found

    def _parse_all(self, items: Iterable[tuple[bytes, bytes]]) -> tuple[Instance, ...]:
        self._parsed = parsed = {item: self._parse_once(item) for item in items}
        return tuple(each for each in parsed.values() if not isinstance(each, ValueError))

    def _parse_once(self, item: tuple[bytes, bytes]) -> Instance | ValueError:
        if (known := self._parsed.get(item)) is not None:
            return known
        result = self._parse(*item)
        if self._parsed.setdefault(item, result) is result and isinstance(result, ValueError):
            key = (self._prefix + item[0]).decode(errors="replace")
            log.warning("skipping the instance %r: %s", key, result)
        return result

    def _parse(self, name: bytes, value: bytes) -> Instance | ValueError:
        if b"/" in name:
            return ValueError("the key is not directly below its service")
        try:
            return instances.parse(self._prefix + name, value)
        except ValueError as error:
            return error.with_traceback(None)

    def _report(self, update: ConfigUpdate[bytes]) -> object:
        """Call ``on_change``, unless the update has changed no instance."""

        def changed_in(keys: ConfigSnapshot[bytes]) -> list[Instance]:
            parsed = (self._parse(name, keys[name]) for name in update.changed if name in keys)
            return [each for each in parsed if not isinstance(each, ValueError)]

        if self._on_change is None or changed_in(update.previous) == changed_in(update.current):
            return None
        return self._on_change(self._instances_in(update.current))
