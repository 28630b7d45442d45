"""The client and the fixtures work on a Python that is too new for the server."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.packaging.interpreters import newest_client_python
from tests.support.packaging.built_file import PATH, ROOT, copy_cache

pytestmark = pytest.mark.system


@pytest.mark.long
def test_the_tests_of_the_client_and_the_fixtures_pass(pyz, pyz_cache, tmp_path):
    python = newest_client_python()
    inherited = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    servers = {"ANCHOR_BINARY": str(pyz.resolve()), "TEST_SERVER_PYTHON": sys.executable}
    copy_cache(pyz_cache, tmp_path / "cache")
    servers |= {"PATH": PATH, "SHIV_ROOT": str(tmp_path / "cache")}
    command = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path}/run"]
    command += ["-m", "not extended", "tests/client", "tests/testing/test_plugin.py"]
    assert subprocess.call(command, cwd=ROOT, env=inherited | servers) == 0
