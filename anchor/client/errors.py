"""The client's exceptions. Each has a one-line message."""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Self

from anchor.conventions.effects import Effect

if TYPE_CHECKING:
    from collections.abc import Mapping


class ClientError(Exception):
    """The base class of all client errors. ``effect`` says what the failed call did."""

    effect = Effect.NONE
    _reason = ""

    @property
    def reason(self) -> str:
        """The message without the effect."""
        return self._reason or str(self)

    @reason.setter
    def reason(self, text: str) -> None:
        self._reason = text

    def with_effect(self, effect: Effect) -> Self:
        """Set the effect, and state it in the message."""
        self._reason, self.effect = self.reason, effect
        self._set_message(effect.explain(self._reason))
        return self

    def _set_message(self, text: str) -> None:
        self.args = (text,)

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle without calling ``__init__``, whose arguments differ from ``args``."""
        return _restore, (type(self), self.args), vars(self)


def _restore(kind: type[ClientError], args: tuple[object, ...]) -> ClientError:
    return kind.__new__(kind, *args)


class Unreachable(ClientError):  # noqa: N818 - reads better in an except
    """No endpoint responded in time.

    ``certificate`` is "expired" or "rejected" if a certificate prevented the connection.
    """

    certificate = ""
    errno: int | None = None  # of the attempt to connect, if known
    _is_provisional = False  # a DNS lookup was still running, so a later error says more


class NoLeader(ClientError):  # noqa: N818 - reads better in an except
    """Endpoints respond, but the cluster has no leader."""


class CommitUnknown(ClientError):  # noqa: N818 - reads better in an except
    """A write was sent and its outcome is unknown: it may be applied now, later or never."""

    def __init__(self, *args: object) -> None:
        super().__init__(*args)
        self.with_effect(Effect.UNKNOWN)


class BadCredentials(ClientError):  # noqa: N818 - reads better in an except
    """The token, client certificate or CA certificate is unreadable or invalid."""


class TokenUnavailable(BadCredentials):
    """The token command has never supplied a token, as when the network is down."""


class TokenCommandNotRunnable(BadCredentials):
    """The shell cannot find or execute the token command, which no outage explains."""


class Locked(ClientError):  # noqa: N818 - reads better in an except
    """Another client still held the lock when ``wait`` expired.

    ``holder`` is the holder's value, or None if it is unknown. ``key`` is the holder's queue key,
    which identifies a holder whose value is empty. A semaphore can have a ``holder_count`` above 1;
    ``holder`` and ``key`` then belong to the oldest holder.
    """

    def __init__(self, holder: bytes | None, key: bytes = b"", holder_count: int = 1) -> None:
        name = "" if not holder else f" by {_quote(holder)}"
        if key and not holder:
            name = f" by the owner of the key {_quote(key)}"
        if holder_count > 1:
            name += f" and {holder_count - 1} more"
        super().__init__(f"the lock is held{name}")
        self.holder_count = holder_count
        self.holder = holder
        self.key = key


class LockLost(ClientError):  # noqa: N818 - reads better in an except
    """A ``with`` block may have run without its lock, semaphore or leadership ``name``."""

    def __init__(self, name: bytes, reason: str) -> None:
        super().__init__(f"the lock {_quote(name)} may have had another holder: {reason}")
        self.name = name


def _quote(text: bytes) -> str:
    return repr(text[:200].decode(errors="replace"))


class ConfigTimeout(ClientError, TimeoutError):  # noqa: N818 - reads better in an except
    """The ``wait_for`` of a configuration, or ``wait_registered``, ran out of time."""


class InvalidConfig(ClientError):  # noqa: N818 - reads better in an except
    """The ``parse`` or ``validate`` of a configuration raised ``__cause__``.

    ``revision`` is the last write to its keys. Any write after ``accepted_revision``, which is 0 if
    it is unknown, may be the bad one. ``fields`` has the invalid names, if the cause lists them.
    """

    accepted_revision = 0

    def __init__(
        self,
        revision: int,
        cause: BaseException,
        *,
        has_secrets: bool = False,
        fields: tuple[str, ...] = (),
    ) -> None:
        detail = "its message may quote a secret, so see __cause__" if has_secrets else cause
        where = f" in {', '.join(fields)}" if fields else ""
        lines = f"{type(cause).__name__}{where}: {detail}".splitlines()
        self._detail = "; ".join(line.strip() for line in lines)
        super().__init__(f"the keys at revision {revision} are invalid: {self._detail}")
        self.revision = revision
        self.fields = fields
        self.__cause__ = cause

    def _name_writes(self, commands: str) -> None:
        self._set_message(
            f"the keys at revision {self.revision} are invalid: {self._detail}; "
            f"the last write may not be the cause, so list the writes with {commands}"
        )


class DecryptionError(ClientError):
    """The value of ``key`` is encrypted, and the identity is missing or does not decrypt it."""

    revision = 0  # of the snapshot, if a configuration has rejected one

    def __init__(self, key: bytes, reason: str) -> None:
        super().__init__(f"cannot decrypt the key {_quote(key)}: {reason}")
        self.key = key
        self.detail = reason  # without the key


class PreconditionFailed(ClientError):  # noqa: N818 - reads better in an except
    """A conditional write did not match the key, and nothing was changed.

    ``mod_index`` is the key's actual ``mod_index``, or None if it did not exist.
    """

    def __init__(self, mod_index: int | None) -> None:
        actual = "the key does not exist" if mod_index is None else f"the mod_index is {mod_index}"
        super().__init__(f"precondition failed: {actual}")
        self.mod_index = mod_index


class Refused(ClientError):  # noqa: N818 - reads better in an except
    """A node rejected the request. ``code`` is the stable error code, ``status`` the HTTP status.

    ``details`` has all fields of the response. ``load`` applied its first ``lines_done`` lines.
    """

    details: Mapping[str, Any] = MappingProxyType({})

    def __init__(self, code: str, detail: str, status: int) -> None:
        super().__init__()
        self.code = code
        self.status = status
        self.lines_done = 0
        self._reason = detail
        self._set_message(detail)

    def _set_message(self, text: str) -> None:
        self.detail = text
        self.args = (f"{self.code}: {text}" if text else self.code,)


class Compacted(Refused):
    """The requested revision was compacted.

    A watch that raises this has missed changes. Read the current state, and watch from there.
    """

    def __init__(self, detail: str, oldest_revision: int) -> None:
        super().__init__("compacted", detail, 410)
        self.oldest_revision = oldest_revision
