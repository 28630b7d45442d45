"""The client's exceptions. Each has a one-line message."""

from __future__ import annotations


class ClientError(Exception):
    """The base class of all client errors."""

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle without calling ``__init__``, whose arguments differ from ``args``."""
        return _restore, (type(self), self.args), vars(self)


def _restore(kind: type[ClientError], args: tuple[object, ...]) -> ClientError:
    return kind.__new__(kind, *args)


class Unreachable(ClientError):  # noqa: N818 - reads better in an except
    """No endpoint responded in time. A write that raises this had no effect."""


class NoLeader(ClientError):  # noqa: N818 - reads better in an except
    """Endpoints respond, but the cluster has no leader. A write that raises this had no effect."""


class CommitUnknown(ClientError):  # noqa: N818 - reads better in an except
    """A write was sent and its outcome is unknown: it may be applied now, later or never."""


class BadCredentials(ClientError):  # noqa: N818 - reads better in an except
    """The token, client certificate or CA certificate is unreadable or invalid."""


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


def _quote(text: bytes) -> str:
    return repr(text[:200].decode(errors="replace"))


class ConfigTimeout(ClientError, TimeoutError):  # noqa: N818 - reads better in an except
    """A configuration did not reach the revision that ``wait_for`` waited for in time."""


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

    A write that raises this had no effect, except that ``load`` applied its first ``lines_done``
    lines.
    """

    def __init__(self, code: str, detail: str, status: int) -> None:
        super().__init__(f"{code}: {detail}" if detail else code)
        self.code = code
        self.detail = detail
        self.status = status
        self.lines_done = 0


class Compacted(Refused):
    """The requested revision was compacted.

    A watch that raises this has missed changes. Read the current state, and watch from there.
    """

    def __init__(self, detail: str, oldest_revision: int) -> None:
        super().__init__("compacted", detail, 410)
        self.oldest_revision = oldest_revision
