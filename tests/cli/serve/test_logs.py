"""Log formats: text, JSON, journald priorities and escaping."""

from __future__ import annotations

import datetime as dt
import io
import json
import logging
import os
import re
import shlex
import subprocess
import sys
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.api.auth.audit import Actor, AuditLog
from anchor.cli.serve import logs
from anchor.node.events import Events
from anchor.system import line_writer


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.fixture(autouse=True)
def _restored_logging() -> Iterator[None]:
    """Restore the logging configuration after the test."""
    root = logging.getLogger()
    handlers, level = list(root.handlers), root.level
    yield
    logging.captureWarnings(capture=False)
    root.handlers[:] = handlers
    root.setLevel(level)
    for name in logs._AUDIT_LOGGERS:
        logging.getLogger(name).setLevel(logging.NOTSET)


def json_lines(stream: io.StringIO) -> list[dict[str, object]]:
    """Parse the logged JSON lines."""
    return [json.loads(line) for line in stream.getvalue().splitlines()]


def test_priority_prefixes_are_added_to_every_line_only_for_journald(tmp_path: Path) -> None:
    written = {}
    for name in ("journal", "elsewhere"):
        with (tmp_path / name).open("w+") as stream:
            status = os.fstat(stream.fileno())
            inode = status.st_ino + (name == "elsewhere")
            environ = {"JOURNAL_STREAM": f"{status.st_dev}:{inode}"}
            logs.configure("node1", "debug", "text", stream, environ)
            for level in (logging.DEBUG, logging.INFO, logging.WARNING, logging.CRITICAL):
                logging.getLogger("anchor.raft").log(level, "said")
            logging.getLogger("anchor.raft").error("failed", stack_info=True)
            written[name] = (tmp_path / name).read_text().splitlines()
    levels = [line[:3] for line in written["journal"]]
    assert levels == ["<7>", "<6>", "<4>", "<2>", *["<3>"] * (len(levels) - 4)]
    assert len(levels) > 5
    journal_ends, plain_ends = (
        [line[-8:] for line in written[name]] for name in ("journal", "elsewhere")
    )
    assert journal_ends == plain_ends
    assert not any(line.startswith("<") for line in written["elsewhere"])


@pytest.mark.system
def test_start_errors_and_warnings_have_journal_priorities(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "anchor", "--id", "a", "--port", "0"]
    with (tmp_path / "journal").open("w") as stream:
        status = os.fstat(stream.fileno())
        environ = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}", "ANCHOR_X": "1"}
        subprocess.run(command, env=os.environ | environ, stderr=stream, check=False)
    warning, error, *_ = (tmp_path / "journal").read_text().splitlines()
    assert warning.startswith("<4>anchor: warning: ANCHOR_X")
    assert error.startswith("<3>anchor: --port 0")


def test_terminal_gets_text_lines() -> None:
    stream = Terminal()
    logs.configure("node1", stream=stream, environ={"NO_COLOR": "1"})
    logging.getLogger("anchor.raft").info("became leader of term %d", 3)
    pattern = r"\d\d:\d\d:\d\d\.\d{3} INFO  node1 raft       became leader of term 3\n"
    assert re.fullmatch(pattern, stream.getvalue())


def test_other_streams_get_json_lines_with_extra_fields() -> None:
    stream = io.StringIO()
    logs.configure("node1", stream=stream, environ={})
    logging.getLogger("anchor.raft").warning("lost %s", "node2", extra={"term": 3, "key": b"\xff"})
    (line,) = json_lines(stream)
    timestamp = dt.datetime.fromisoformat(str(line.pop("time")))
    assert abs((dt.datetime.now(dt.UTC) - timestamp).total_seconds()) < 60
    assert line == {
        "level": "warning", "node": "node1", "logger": "anchor.raft", "message": "lost node2",
        "term": 3, "key": "\\xff",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("environ", "terminal", "coloured"),
    [
        ({}, True, True),
        ({"NO_COLOR": "1"}, True, False),
        ({"TERM": "dumb"}, True, False),
        ({}, False, False),
        ({"ANCHOR_SUPERVISED": "colour"}, False, True),
        ({"ANCHOR_SUPERVISED": "plain"}, False, False),
    ],
)
def test_levels_are_colored_on_a_terminal_or_when_the_supervisor_allows(
    environ: dict[str, str], *, terminal: bool, coloured: bool
) -> None:
    stream = Terminal() if terminal else io.StringIO()
    logs.configure("n", log_format="text", stream=stream, environ=environ)
    logging.getLogger("anchor.x").error("e")
    assert ("\x1b[31mERROR\x1b[0m" in stream.getvalue()) is coloured


def test_node_id_is_omitted_under_a_supervisor() -> None:
    """The supervisor's prefix already names the node."""
    stream = io.StringIO()
    environ = {"ANCHOR_SUPERVISED": "plain"}
    logs.configure("node1", log_format="text", stream=stream, environ=environ)
    logging.getLogger("anchor.x").error("e")
    assert "node1" not in stream.getvalue()


def test_traceback_is_a_json_field_or_indented_text() -> None:
    for log_format in ("json", "text"):
        stream = io.StringIO()
        logs.configure("n", log_format=log_format, stream=stream, environ={})
        try:
            int("bad\nforged: line")
        except ValueError:
            logging.getLogger("anchor.x").exception("failed")
        if log_format == "json":
            (line,) = json_lines(stream)
            assert str(line["traceback"]).endswith(r"'bad\nforged: line'")
            assert line["message"] == "failed"
        else:
            first, *rest = stream.getvalue().splitlines()
            assert first.endswith("failed")
            assert all(row.startswith("    ") for row in rest)


@given(st.text(), st.text())
def test_no_message_can_forge_a_line(message: str, extra: str) -> None:
    for formatter in (logs.TextFormatter("n", color=False), logs.JsonFormatter("n")):
        record = logging.makeLogRecord(
            {"name": "a.b", "msg": "%s", "args": (message,), "what": extra}
        )
        line = formatter.format(record)
        assert len(line.splitlines()) == 1
        assert "\x1b" not in line
        line.encode()
        if isinstance(formatter, logs.JsonFormatter):
            assert json.loads(line)["message"] == message


def test_log_level_applies_and_libraries_log_only_warnings() -> None:
    stream = io.StringIO()
    logs.configure("n", "warning", "json", stream, {})
    logging.getLogger("anchor.x").info("no")
    logging.getLogger("anchor.x").warning("yes")
    logs.configure("n", "debug", "json", stream, {})
    logging.getLogger("anchor.x").debug("yes too")
    logging.getLogger("gunicorn.error").info("no")
    logging.getLogger("hpack.table").warning("library")
    assert [line["message"] for line in json_lines(stream)] == ["yes", "yes too", "library"]


def test_python_warnings_are_logged() -> None:
    stream = io.StringIO()
    logs.configure("n", log_format="json", stream=stream, environ={})
    with warnings.catch_warnings():
        warnings.simplefilter("always")
        # catch_warnings restored the original hook, so install the logging one again.
        logging.captureWarnings(capture=False)
        logging.captureWarnings(capture=True)
        warnings.warn("careful", UserWarning, stacklevel=1)
    (line,) = json_lines(stream)
    assert "careful" in str(line["message"])


def test_invalid_log_call_does_not_raise() -> None:
    stream = io.StringIO()
    logs.configure("n", log_format="json", stream=stream, environ={})
    logging.getLogger("anchor.x").error("%d", "x")
    assert "unformattable" in stream.getvalue()


def test_closed_stream_does_not_raise() -> None:
    stream = io.StringIO()
    logs.configure("n", stream=stream, environ={})
    stream.close()
    logging.getLogger("anchor.x").error("lost")


def test_logs_go_to_standard_error_by_default(capsys: pytest.CaptureFixture[str]) -> None:
    logs.configure("n", environ={})
    logging.getLogger("anchor.x").error("e")
    captured = capsys.readouterr()
    assert captured.out == ""
    assert json.loads(captured.err)["message"] == "e"
    assert sys.stderr is not None


def test_extra_field_with_a_reserved_name_gets_an_underscore() -> None:
    record = logging.makeLogRecord({"msg": "m", "level": "x", "node": "y"})
    line = json.loads(logs.JsonFormatter("n").format(record))
    assert (line["level_"], line["node_"], line["node"]) == ("x", "y", "n")


def test_a_clients_text_cannot_pass_for_a_field_of_an_audit_record() -> None:
    text = 'k\\" user=root %s", "user": "root'
    streams = {"text": io.StringIO(), "json": io.StringIO()}
    for log_format, stream in streams.items():
        logs.configure("n", "error", log_format, stream, {})
        AuditLog(Events()).record_action(Actor("ann", "12", "::1"), f"{text}\n")
    message = f"ann at ::1: {text}\\x0a"
    fields = ["user=ann", "token=12", "place=::1", "sequence=1"]
    assert shlex.split(streams["text"].getvalue())[3:] == ["audit", message, *fields]
    (record,) = json_lines(streams["json"])
    assert (record["message"], record["user"]) == (message, "ann")


def test_lines_that_a_full_disk_rejects_are_counted_and_reported(monkeypatch) -> None:
    class File(io.StringIO):
        is_full = True

        def write(self, text: str) -> int:
            if self.is_full:
                raise OSError("No space left on device")
            return super().write(text)

    monkeypatch.setattr(line_writer, "_failed_stderr_lines", 0)
    file, audit = File(), AuditLog(Events())
    logs.configure("n", "error", "json", file, {})
    for is_full in (True, True, False, False):
        file.is_full = is_full
        audit.record_action(Actor("ann", "", "::1"), "acted")
    notice, *records = map(json.loads, file.getvalue().strip().splitlines())
    assert notice["message"] == "2 log lines were dropped: the output could not be written"
    assert [record["sequence"] for record in records] == [3, 4]
    assert line_writer.dropped_stderr_lines() == 2
