"""Checks the arguments of a node that become its command line."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

_ARGUMENTS = {
    "--id": "id",
    "--dir": "directory",
    "--host": "host",
    "--port": "port",
    "--http-port": "http_port",
    "--peers": "peers",
    "--bootstrap-expect": "bootstrap_expect",
}
_UNSUPPORTED = {
    "--cluster": "use anchor.testing.Cluster",
    "--config": "pass the file's options as flags",
    "--tui": "run `anchor.pyz dashboard` against the node",
}
_DEFAULTS = {"--log-format": "text"}
_MAX_PORT = 65535
_TLS_FLAGS = {"--secure", "--tls-cert", "--cert-file"}


def check_port(argument: str, port: object) -> None:
    """Raise unless ``port`` is a port number, or None or 0 for a free one."""
    if port is None:
        return
    if not isinstance(port, int):
        raise TypeError(f"{argument} must be an int, or None for a free port, not {port!r}")
    if not 0 <= port <= _MAX_PORT:
        raise ValueError(f"{argument} must be from 1 to {_MAX_PORT}, not {port}")


def checked_flags(flags: Iterable[str | os.PathLike[str]]) -> list[str]:
    """Return the extra flags and the defaults for a supervised node. The server checks values."""
    words = [flags] if isinstance(flags, str) else list(flags)
    if isinstance(flags, str) or not all(isinstance(each, str | os.PathLike) for each in words):
        example = '["--history", "1h"]'
        raise TypeError(f"flags must be a list of strings, such as {example}, not {flags!r}")
    given = [os.fspath(word) for word in words]
    names = _names(given)
    for name in names:
        if name in _ARGUMENTS:
            raise ValueError(f"flags: {name} is set by the argument {_ARGUMENTS[name]} of Node")
        if name in _UNSUPPORTED:
            raise ValueError(f"flags: {name} is not supported here; {_UNSUPPORTED[name]}")
    return given + [f"{name}={value}" for name, value in _DEFAULTS.items() if name not in names]


def uses_tls(flags: Iterable[str]) -> bool:
    """Return whether the flags enable TLS on the client port."""
    return not _TLS_FLAGS.isdisjoint(_names(flags))


def _names(flags: Iterable[str]) -> list[str]:
    return [flag.partition("=")[0] for flag in flags]
