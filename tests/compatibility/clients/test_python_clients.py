"""Runs the tests of the Python etcd clients from PyPI in a separate process.

python-etcd3's generated stubs are so old that they need protobuf's pure-Python implementation,
which can only be selected for a whole process.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

TESTS = Path(__file__).with_name("python_clients.py")


def test_clients_from_pypi() -> None:
    # The clients' warnings are not ours to fix. The inner timeout lets a hanging test stop its
    # nodes.
    options = ["-q", "--noconftest", "-W", "ignore", "--timeout", "100"]
    tested = subprocess.run(
        [sys.executable, "-m", "pytest", *options, str(TESTS)],
        env=os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert tested.returncode == 0, tested.stdout
