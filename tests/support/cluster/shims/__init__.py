"""``LD_PRELOAD`` libraries that inject system-level faults into a node.

Each C file in this directory starts with a description of its effect and its environment variable.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.plugins.tiers import UNSUPPORTED, require_system_tier


def compile_shim(name: str, directory: Path) -> Path:
    """Compile ``<name>.c`` and return the library. Skip the test if that is not possible."""
    require_system_tier("a C compiler")
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("no C compiler is installed")
    if sys.platform != "linux":
        pytest.skip(f"{UNSUPPORTED}the shims require Linux")
    library = directory / f"{name}.so"
    source = Path(__file__).with_name(f"{name}.c")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return library
