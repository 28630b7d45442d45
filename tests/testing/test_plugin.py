"""The fixtures, in pytest processes of their own."""

from __future__ import annotations

import os
import re
import signal
from pathlib import Path

import pytest

from anchor.testing import Node
from tests.support.cluster.processes import wait_until_gone
from tests.support.testing.programs import PYTEST, output_of, processes_of, python, script

pytestmark = pytest.mark.system


def test_each_test_is_isolated_from_earlier_ones_and_from_the_environment(tmp_path):
    (tmp_path / "test_it.py").write_text(Path(__file__).with_name("isolation_suite.py").read_text())
    (tmp_path / "gevent.py").write_text("raise SystemExit('the working directory was searched')")
    process = python(
        tmp_path,
        "-P",
        *PYTEST,
        ANCHOR_CONFIG="missing.toml",
        ANCHOR_CLUSTER="5",
        ANCHOR_TOKEN="secret",  # noqa: S106 - not a real one
        ANCHOR_CA="missing.crt",
        ANCHOR_MAX_VALUE_BYTES="1",
    )
    output = output_of(process, 1)
    assert "1 failed, 14 passed" in output, output
    assert "Failed: on purpose" in output
    assert re.search(r"Captured log of anchor_node node1 -+\n.* starting anchor", output)
    assert not list((tmp_path / "tmp").glob("anchor-*"))


def test_a_configuration_for_the_whole_session_sees_the_values_of_each_test(tmp_path):
    suite = Path(__file__).with_name("application_suite.py")
    (tmp_path / "test_it.py").write_text(suite.read_text())
    assert "13 passed" in output_of(python(tmp_path, *PYTEST))
    assert not list((tmp_path / "tmp").glob("anchor-*"))


@pytest.mark.parametrize("has_shell", [True, False])
def test_an_application_reaches_the_fixtures_and_not_the_shells_cluster(tmp_path, has_shell):
    (tmp_path / "test_it.py").write_text(Path(__file__).with_name("shell_suite.py").read_text())
    shell = {
        "ANCHOR_ENDPOINTS": "https://127.0.0.1:1",
        "ANCHOR_CA": "missing.crt",
        "ANCHOR_CERT": "missing.crt",
        "ANCHOR_TOKEN_FILE": "missing.token",
        "ANCHOR_TOKEN_COMMAND": "sleep 20",
        "ANCHOR_CLIENT_CONFIG": "missing.toml",
    }
    assert "12 passed" in output_of(python(tmp_path, *PYTEST, **shell if has_shell else {}))


@pytest.mark.parametrize("options", [(), ("-p", "xdist.plugin", "-n1")])
def test_the_endpoints_of_a_conftest_stay(tmp_path, options):
    (tmp_path / "conftest.py").write_text("import os\nos.environ['ANCHOR_ENDPOINTS'] = 'own:1'\n")
    (tmp_path / "test_it.py").write_text(
        "import os\ndef test_it(anchor_node):\n  assert os.environ['ANCHOR_ENDPOINTS'] == 'own:1'\n"
    )
    output_of(python(tmp_path, *PYTEST, *options, ANCHOR_ENDPOINTS="127.0.0.1:1"))


@pytest.mark.parametrize("options", [(), ("-p", "xdist.plugin", "-n1")])
def test_a_client_from_before_the_fixtures_cannot_write_to_the_shells_cluster(tmp_path, options):
    (tmp_path / "test_it.py").write_text(Path(__file__).with_name("early_suite.py").read_text())
    with Node() as shell:
        shell.client().put("app/kept", "1")
        output = output_of(python(tmp_path, *PYTEST, *options, ANCHOR_ENDPOINTS=shell.url))
        assert "9 passed" in output
        keys = {each.key for each in shell.client().keys().entries}
        assert keys == {b"app/kept", b"before", b"after", b"on-purpose"}


def test_a_client_from_before_the_fixtures_writes_to_the_endpoints_of_a_conftest(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "from anchor.client import Client\n"
        "client = Client()\n"
        "def test_it(anchor_node):\n"
        "    with client:\n"
        "        client.put('k', 'v')\n"
    )
    with Node() as own:
        conftest = f"import os\nos.environ['ANCHOR_ENDPOINTS'] = '{own.url}'\n"
        (tmp_path / "conftest.py").write_text(conftest)
        output_of(python(tmp_path, *PYTEST, "-p", "xdist.plugin", "-n1", ANCHOR_ENDPOINTS=""))
        assert own.client().get("k") == b"v"


def test_the_default_endpoint_is_protected_if_the_shell_names_none(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import pytest\n"
        "from anchor.client import Client, internal\n"
        "client = Client(timeout=1)\n"
        "internal.pool_of(internal.operations_of(client)).disable('a failure must send nothing')\n"
        "def test_it(anchor_node):\n"
        "    with pytest.raises(RuntimeError, match='localhost:8001'):\n"
        "        client.put('k', 'v')\n"
    )
    assert "1 passed" in output_of(python(tmp_path, *PYTEST, ANCHOR_ENDPOINTS=""))


def test_xdist_workers_have_their_own_nodes(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import pathlib\n"
        "def test_it(anchor_client, anchor_node):\n"
        "    anchor_client.put_if('mine', '1', 0)\n"
        "    pathlib.Path(f'{anchor_node.http_port}.port').touch()\n"
    )
    output_of(python(tmp_path, *PYTEST, "-p", "xdist.plugin", "--dist=each", "--tx=2*popen"))
    assert len(list(tmp_path.glob("*.port"))) == 2
    assert not list((tmp_path / "tmp").glob("anchor-*"))


def test_killing_pytest_leaves_no_process_or_directory_even_of_a_paused_node(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "def test_it(anchor_node):\n"
        "    anchor_node.pause()\n"
        "    print(anchor_node.pid, flush=True)\n"
        "    input()\n"
    )
    with python(tmp_path, *PYTEST, "-qs") as process:
        pids = processes_of(int(process.stdout.readline()))
        assert list((tmp_path / "tmp").glob("anchor-*"))
        os.killpg(process.pid, signal.SIGKILL)
    wait_until_gone(pids)
    assert not list((tmp_path / "tmp").glob("anchor-*"))


def test_a_relative_binary_is_found_after_a_fixture_changed_directory(tmp_path):
    script(tmp_path / "server", "echo the server ran")
    (tmp_path / "test_it.py").write_text(
        "def test_it(request, monkeypatch):\n"
        "    monkeypatch.chdir('tmp')\n"
        "    request.getfixturevalue('anchor_node')\n"
    )
    assert "the server ran" in output_of(python(tmp_path, *PYTEST, ANCHOR_BINARY="./server"), 1)


def test_loading_the_plugin_imports_neither_the_client_nor_the_server(tmp_path):
    program = "import sys, anchor.testing.plugin; print(*sorted(sys.modules))"
    loaded = output_of(python(tmp_path, "-c", program)).split()
    ours = [name for name in loaded if name.startswith("anchor.")]
    assert ours == ["anchor.testing", "anchor.testing.plugin"]
