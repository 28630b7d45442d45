"""Log formatting: one line per record, as text on a terminal and as JSON otherwise.

For journald, each line gets a priority prefix (:mod:`anchor.cli.terminal.errors`). Control
characters in messages are escaped, so that a key containing CRLF cannot forge a line. Logging never
stops a node: failed writes are counted, and :mod:`anchor.system.line_writer` deals with a reader
that stalls.
"""

from __future__ import annotations

import datetime as dt
import json
import logging
import os
import sys
from typing import TYPE_CHECKING, TextIO

from anchor.cli.options.options import SUPERVISED_VARIABLE
from anchor.cli.terminal import journald
from anchor.conventions.text import printable
from anchor.system import line_writer

if TYPE_CHECKING:
    from collections.abc import Mapping

_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({})))
_STANDARD_ATTRIBUTES |= {"message", "asctime", "color_message"}
_RESERVED_FIELDS = frozenset({"time", "level", "node", "logger", "traceback"})

_COLORS = {"DEBUG": "2", "WARNING": "33", "ERROR": "31", "CRITICAL": "1;31"}
_LEVEL_NAMES = {"WARNING": "WARN", "CRITICAL": "FATAL"}
_PRIORITIES = {
    "DEBUG": journald.DEBUG,
    "WARNING": journald.WARNING,
    "ERROR": journald.ERROR,
    "CRITICAL": journald.CRITICAL,
}

# The audit log is written at every level.
_AUDIT_LOGGERS = frozenset({"anchor.audit", "anchor.login", "anchor.read", "anchor.refusal"})

# Minimum levels for libraries, so that they log only what matters to an operator.
_LIBRARY_LEVELS = {
    "gunicorn": logging.WARNING,
    "gunicorn.error": logging.WARNING,
    "gunicorn.access": logging.CRITICAL,
    "hpack": logging.WARNING,
    "asyncio": logging.WARNING,
    "concurrent": logging.WARNING,
}


def configure(
    node_id: str,
    level: str = "info",
    log_format: str = "auto",
    stream: TextIO | None = None,
    environ: Mapping[str, str] = os.environ,
) -> None:
    """Send all log records to ``stream`` (default: stderr), replacing existing handlers."""
    if stream is None:
        line_writer.unblock_stderr()
        stream = sys.stderr
    terminal = _is_terminal(stream)
    supervised = environ.get(SUPERVISED_VARIABLE, "")
    if log_format == "text" or (log_format == "auto" and terminal):
        color = (terminal and color_enabled(environ)) or supervised == "colour"
        formatter: logging.Formatter = TextFormatter("" if supervised else node_id, color=color)
    else:
        formatter = JsonFormatter(node_id)
    handler = _Handler(stream, for_journal=journald.is_journal_stream(stream, environ))
    handler.setFormatter(formatter)
    if stream is sys.stderr and (writer := line_writer.stderr_writer()) is not None:
        writer.format_notice = handler.format_warning
    root = logging.getLogger()
    for old in list(root.handlers):
        root.removeHandler(old)
    root.addHandler(handler)
    root.setLevel(level.upper())
    logging.captureWarnings(capture=True)
    for name, min_level in _LIBRARY_LEVELS.items():
        logging.getLogger(name).setLevel(max(min_level, root.level))
    for name in _AUDIT_LOGGERS:
        logging.getLogger(name).setLevel(logging.INFO)


def color_enabled(environ: Mapping[str, str]) -> bool:
    """Return whether the environment allows colored output (https://no-color.org)."""
    return not environ.get("NO_COLOR") and environ.get("TERM") != "dumb"


def _is_terminal(stream: TextIO) -> bool:
    try:
        return stream.isatty()
    except AttributeError, ValueError:  # missing or closed
        return False


class _Handler(logging.StreamHandler[TextIO]):
    """Writes whole lines. After write errors, it reports the number of lost lines."""

    def __init__(self, stream: TextIO, *, for_journal: bool) -> None:
        super().__init__(stream)
        self._for_journal = for_journal
        self._unreported_lines = 0

    def emit(self, record: logging.LogRecord) -> None:
        lines = self._line(record) + "\n"
        if self._unreported_lines:
            notice = line_writer.describe_drops(self._unreported_lines, "could not be written")
            lines = f"\n{self.format_warning(notice)}\n{lines}"  # The last line may be incomplete.
        try:
            self.stream.write(lines)
            self.stream.flush()
        except OSError, ValueError:
            self._unreported_lines += 1
            line_writer.count_failed_stderr_line()
        else:
            self._unreported_lines = 0

    def format_warning(self, message: str) -> str:
        """Return the line that a warning with this message would have."""
        return self._line(
            logging.LogRecord("anchor.cli", logging.WARNING, "", 0, message, (), None)
        )

    def _line(self, record: logging.LogRecord) -> str:
        try:
            line = self.format(record)
        except Exception as error:  # noqa: BLE001 - a bad log call must not crash the node
            line = f"unformattable log message {printable(repr(record.msg))}: {error!r}"
        if self._for_journal:
            line = journald.with_priority(line, _PRIORITIES.get(record.levelname, journald.INFO))
        return line


class TextFormatter(logging.Formatter):
    """Formats a record as ``15:04:05.123 INFO  node1 raft      became leader of term 3``."""

    def __init__(self, node_id: str, *, color: bool = False) -> None:
        super().__init__()
        self._node = f"{node_id} " if node_id else ""
        self._color = color

    def format(self, record: logging.LogRecord) -> str:
        """Format a record; a traceback follows on indented lines."""
        timestamp = dt.datetime.fromtimestamp(record.created).astimezone()
        level = f"{_LEVEL_NAMES.get(record.levelname, record.levelname):<5}"
        if self._color and record.levelname in _COLORS:
            level = f"\x1b[{_COLORS[record.levelname]}m{level}\x1b[0m"
        logger = _short_name(record.name)
        extra = "".join(f" {name}={_format_value(value)}" for name, value in _extra(record).items())
        time = f"{timestamp:%H:%M:%S}.{timestamp.microsecond // 1000:03}"
        message = printable(record.getMessage())
        if record.name in _AUDIT_LOGGERS:  # A client's text must not pass for a field.
            message = json.dumps(message, ensure_ascii=False)
        line = f"{time} {level} {self._node}{logger:<10} {message}{extra}"
        traceback = _traceback(self, record)
        if traceback:
            line += "".join(f"\n    {printable(row)}" for row in traceback.split("\n"))
        return line


class JsonFormatter(logging.Formatter):
    """Formats a record as ``{"time": …, "level": …, "node": …, "logger": …, "message": …, …}``."""

    def __init__(self, node_id: str) -> None:
        super().__init__()
        self._node = node_id

    def format(self, record: logging.LogRecord) -> str:
        """Format a record; a traceback goes in the ``traceback`` field."""
        timestamp = dt.datetime.fromtimestamp(record.created, dt.UTC)
        fields: dict[str, object] = {
            "time": f"{timestamp:%Y-%m-%dT%H:%M:%S}.{timestamp.microsecond // 1000:03}Z",
            "level": record.levelname.lower(),
            "node": self._node,
            "logger": record.name,
            "message": record.getMessage(),
        }
        for name, value in _extra(record).items():
            fields[f"{name}_" if name in _RESERVED_FIELDS else name] = value
        traceback = _traceback(self, record)
        if traceback:
            fields["traceback"] = traceback
        # ASCII output escapes control characters and lone surrogates, except for DEL.
        return json.dumps(fields, default=_json_scalar).replace("\x7f", "\\u007f")


def _short_name(name: str) -> str:
    """Return ``raft`` for ``anchor.raft``, and the top-level name for a library's logger."""
    parts = name.split(".")
    return parts[1] if parts[0] == "anchor" and len(parts) > 1 else parts[0]


def _extra(record: logging.LogRecord) -> dict[str, object]:
    return {name: value for name, value in vars(record).items() if name not in _STANDARD_ATTRIBUTES}


def _format_value(value: object) -> str:
    text = printable(str(_json_scalar(value)))
    needs_quotes = not text or " " in text or '"' in text
    return json.dumps(text, ensure_ascii=False) if needs_quotes else text


def _json_scalar(value: object) -> object:
    """Convert a value to a string unless it is a JSON scalar."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "backslashreplace")
    return value if isinstance(value, str | int | float) else str(value)


def _traceback(formatter: logging.Formatter, record: logging.LogRecord) -> str:
    text = record.exc_text or ""
    if record.exc_info and not text:
        text = formatter.formatException(record.exc_info)
    if record.stack_info:
        text = "\n".join(filter(None, (text, record.stack_info)))
    return text
