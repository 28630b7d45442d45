"""Libraries to preload into a node, so that its system is not what it was.

Each is a C file beside this one, whose first lines say what it does and which variable it reads.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest


def compile_shim(name: str, directory: Path) -> Path:
    """Compile ``tests/cluster/<name>.c``; the test is skipped where that cannot be done."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        pytest.skip("there is no C compiler")
    if sys.platform != "linux":
        pytest.skip("the shims are made for Linux")
    library = directory / f"{name}.so"
    source = Path(__file__).with_name(f"{name}.c")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return library
