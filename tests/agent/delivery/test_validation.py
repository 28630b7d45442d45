"""What ``sync`` does with empty and malformed files, with and without ``--validate``."""

from unittest.mock import Mock

import pytest

from anchor.agent.delivery.file_target import FileTarget
from anchor.agent.delivery.files import Destination
from anchor.agent.delivery.journal import Journal
from anchor.agent.delivery.source import Input
from anchor.agent.delivery.target import CheckError
from anchor.agent.runner.command import Command


def deliver(path, content, *, validates=True, has_keys=True):
    """Write a YAML file or a directory, and return the warnings."""
    warnings = []
    target = FileTarget(
        journal=Journal(Destination(path, None, is_directory=isinstance(content, dict))),
        render=lambda _: content, check="", command=Command((), {}), timeout_seconds=60,
        allows_empty=True, supervisor=None, reporter=Mock(warning=warnings.append),
        validates=validates, syntax="YAML",
    )  # fmt: skip
    with target.journal.opened():
        target.change_for(Input(1, {b"app/": {b"a": b"1"} if has_keys else {}}))()
    return warnings


@pytest.mark.parametrize(
    ("bad", "cause"), [(b"", "is empty"), (b"\r\n", "is empty"), (b"a: b: c", "line 1, column 5")]
)
def test_a_bad_file_is_rejected_or_written_with_one_warning(tmp_path, bad, cause):
    file = tmp_path / "a"
    with pytest.raises(CheckError, match=cause):
        deliver(file, bad)
    assert not file.exists()
    assert deliver(file, b"a: 1") == []
    with pytest.raises(CheckError, match=cause):
        deliver(file, bad)
    assert file.read_bytes() == b"a: 1"
    [warning] = deliver(file, bad, validates=False)
    assert (cause in warning, file.read_bytes()) == (True, bad)
    assert deliver(file, bad + b"\n", validates=False) == []


@pytest.mark.parametrize(("name", "bad"), [("b.JSON", b"{"), ("c.conf", b""), ("d/new.toml", b"")])
def test_one_bad_file_holds_back_a_directory(tmp_path, name, bad):
    path, good = tmp_path / "out", {".keep": b"", "a": b"1", "b.JSON": b"{}", "c.conf": b"{"}
    assert deliver(path, good) == []
    with pytest.raises(CheckError, match=f"{name} was rejected"):
        deliver(path, good | {"a": b"2", name: bad})
    assert {file.name: file.read_bytes() for file in path.iterdir()} == good
    deliver(path, {"a": b"2"})
    assert [file.name for file in path.iterdir()] == ["a"]


@pytest.mark.parametrize("validates", [True, False])
def test_allow_empty_writes_an_empty_file_if_there_are_no_keys(tmp_path, validates):
    file = tmp_path / "a"
    deliver(file, b"a: 1")
    assert deliver(file, b"", validates=validates, has_keys=False) == []
    assert file.read_bytes() == b""
    with pytest.raises(CheckError, match="not valid YAML"):
        deliver(file, b"a: [", has_keys=False)


@pytest.mark.parametrize(
    ("bad", "reason"), [(b"db: 1\ndb: 2\n", "repeats a key"), (b"./a.yaml", "single scalar")]
)
def test_a_likely_mistake_is_rejected_unless_the_file_has_it_already(tmp_path, bad, reason):
    file = tmp_path / "a.yaml"
    deliver(file, b"db: 1\n")
    with pytest.raises(CheckError, match=reason):
        deliver(file, bad)
    assert file.read_bytes() == b"db: 1\n"
    [warning] = deliver(file, bad, validates=False)
    assert reason in warning
    assert deliver(file, bad + b"\n") == []


def test_a_new_host_gets_a_file_with_a_repeated_key(tmp_path):
    [warning] = deliver(tmp_path / "a.yaml", b"db: 1\ndb: 2\n")
    assert "repeats a key" in warning
    assert (tmp_path / "a.yaml").read_bytes() == b"db: 1\ndb: 2\n"
