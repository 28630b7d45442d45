"""The fixtures among the real plugins and libraries with which applications patch their tests."""

import os
import signal
from pathlib import Path

import pytest

from anchor.testing import Node, ServerError, process
from tests.support.testing.libraries import patching_libraries
from tests.support.testing.programs import output_of, python, script, supervisor_of

pytestmark = pytest.mark.system

OTHERS = ["vcr", "responses", "environment"]
ALL = ["time-machine", "freezegun", *OTHERS]  # time-machine does not start after freezegun
PLUGINS = [
    *("anchor.testing.plugin", "pytest_freezer", "time_machine", "pytest_recording.plugin"),
    *("pytest_socket", "pytest_asyncio.plugin", "xdist.plugin"),
]


@pytest.mark.parametrize(
    ("during_import", "during_tests", "plugins", "flags"),
    [
        ([], ["freezegun", *OTHERS], PLUGINS, []),
        ([], [*OTHERS[::-1], "time-machine", "sleep"], PLUGINS[::-1], ["-n", "2"]),
        (ALL, [], PLUGINS, []),
        *(pytest.param([], [each], PLUGINS, [], marks=pytest.mark.extended) for each in ALL),
    ],
    ids=["freezegun first", "time-machine last, with xdist", "during the import", *ALL],
)
def test_fixtures_work_among_patches(tmp_path, during_import, during_tests, plugins, flags):
    (tmp_path / "test_it.py").write_text(Path(__file__).with_name("patching_suite.py").read_text())
    running = python(
        tmp_path,
        *("-m", "pytest", "-p", "no:cacheprovider", *(f"-p{each}" for each in plugins), *flags),
        *("--disable-socket", "--allow-hosts=127.0.0.1"),
        PYTHONPATH=f"{patching_libraries()}:{Path(__file__).parents[2]}",
        DURING_IMPORT=",".join(during_import),
        DURING_TESTS=",".join(during_tests),
    )
    assert "6 passed" in output_of(running)


def test_a_supervisor_that_hangs_is_named_and_killed(tmp_path, monkeypatch):
    node = Node(binary=script(tmp_path / "server", "exec sleep 600"))
    node._launch()
    supervisor = supervisor_of(node.pid)
    os.kill(supervisor, signal.SIGSTOP)
    monkeypatch.setattr(process, "RESPONSE_SECONDS", 0.2)
    node._process._channel.settimeout(0.2)
    with pytest.raises(ServerError, match="supervisor of node1 has ignored the request 'log'"):
        node.logs()
    node.close()
    assert not Path(f"/proc/{supervisor}").exists()
