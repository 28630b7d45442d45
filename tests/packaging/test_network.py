"""A build reports an unresponsive package index promptly."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

import pytest

import build_zipapp

pytestmark = pytest.mark.extended

HINT = "check the network, or set PIP_INDEX_URL to a reachable index"


@pytest.fixture(name="index")
def unresponsive_index(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A listener that never responds, configured as pip's only index."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://me:secret@127.0.0.1:{listener.getsockname()[1]}/simple"
        monkeypatch.setenv("PIP_INDEX_URL", url)
        monkeypatch.setenv("PIP_CONFIG_FILE", "/dev/null")
        monkeypatch.setenv("PIP_FIND_LINKS", "")
        monkeypatch.delenv("PIP_EXTRA_INDEX_URL", raising=False)
        yield listener


def install(directory: Path) -> str:
    """Download the dependencies, which must fail, and return the error message."""
    with pytest.raises(build_zipapp.BuildError) as failure:
        build_zipapp.download(Path(sys.executable), directory, "linux", "x86_64")
    return str(failure.value)


def test_an_unreachable_index_fails_the_build(
    index: socket.socket,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """A warning follows the first attempt and an error the last, each with the URL and a hint."""
    monkeypatch.setattr("environments.SILENT_SECONDS", 600)  # pip may be slow to start
    url = f"http://me:****@127.0.0.1:{index.getsockname()[1]}/simple"
    index.close()
    assert install(tmp_path) == f"the package index {url} does not respond: {HINT}"
    messages = capfd.readouterr().err
    assert messages == f"still waiting for the package index {url}; if this continues, {HINT} …\n"


def test_a_hanging_index_is_reported_before_pip_times_out(
    index: socket.socket, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PIP_DEFAULT_TIMEOUT", "250")
    monkeypatch.setattr("environments.SILENT_SECONDS", 0.5)
    messages: SimpleQueue[str] = SimpleQueue()
    monkeypatch.setattr("environments.report", messages.put)
    with ThreadPoolExecutor(1) as pool:
        failure = pool.submit(install, tmp_path)
        with index, index.accept()[0]:
            assert messages.get(timeout=60).startswith("still waiting for the package index")
        assert failure.result().startswith("the package index http://me:****@127.0.0.1:")
    assert messages.empty()
