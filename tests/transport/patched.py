"""Run pytest on gevent: ``python -m tests.transport.patched ARGUMENTS``.

Monkey-patching cannot be undone, so it needs a separate process.
"""

# ruff: noqa: E402 - patching comes first, or it is too late

from __future__ import annotations

from gevent import monkey

monkey.patch_all()

import os
import sys

import pytest

# grpcio's fork handlers start threads in the child before exec. These use file descriptors that are
# being closed, which occasionally crashes the child.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"

if __name__ == "__main__":
    sys.exit(pytest.main(sys.argv[1:]))
