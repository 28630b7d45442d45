"""Runs the tests on a machine that has only a supported Python.

The first run creates a virtual environment below ``.cache/`` from the lock files in ``.build/``.
The environment is recreated when a lock file or the interpreter changes.

``python3 -m tests``                runs the default tier: no root, and only packages from PyPI
``python3 -m tests --all``          runs the default tier and the system tests
``python3 -m tests --system``       runs only the system tests
``python3 -m tests ARGUMENT…``      passes the arguments to pytest instead: paths, -k, -x …
``python3 -m tests --environment``  only creates the environment and prints its interpreter's path
"""

import fcntl
import hashlib
import os
import subprocess
import sys
from typing import TYPE_CHECKING

from build_zipapp import (
    LOCKS,
    ROOT,
    BuildError,
    check_interpreter,
    create_environment,
    install,
)
from tests.branch_coverage import PURE_PACKAGES

if TYPE_CHECKING:
    from pathlib import Path


def main(arguments: "list[str]") -> int:
    """Run the command line and return its exit status."""
    try:
        python = environment()
    except BuildError as error:
        print(f"tests: {error}", file=sys.stderr)
        return 1
    if arguments == ["--environment"]:
        print(python)
        return 0
    if not arguments:
        return run_default_tier(python)
    if arguments == ["--system"]:
        return run_in_parallel(python, "--tier=system")
    if arguments == ["--all"]:
        return max(run_default_tier(python), run_in_parallel(python, "--tier=system"))
    return run(python, "pytest", *arguments)


def environment() -> "Path":
    """Create the virtual environment if necessary, and return the path of its interpreter."""
    lock = (LOCKS / "development.txt").read_bytes()
    digest = hashlib.sha256(f"{sys.version} {sys.base_prefix}".encode() + lock).hexdigest()
    directory = ROOT / ".cache" / f"environment-{digest[:12]}"
    finished = directory / "finished"
    if finished.exists():
        return directory / "bin" / "python"
    check_interpreter()
    directory.parent.mkdir(exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock_file:
        fcntl.flock(lock_file, fcntl.LOCK_EX)
        if not finished.exists():  # another process may have created it meanwhile
            print(f"tests: creating {directory.relative_to(ROOT)} …", file=sys.stderr, flush=True)
            python = create_environment(directory)
            install(python, "tools")
            install(python, "development")
            finished.touch()
    return directory / "bin" / "python"


def run_default_tier(python: "Path") -> int:
    """Run the default tier, and require full branch coverage of the pure packages."""
    traced = ["--tier=default", "-m", "traced", *(f"tests/{name}" for name in PURE_PACKAGES)]
    coverage = [*(f"--cov=anchor.{name}" for name in PURE_PACKAGES), "--cov-report="]
    report = ["report", "--show-missing", "--skip-covered", "--fail-under=100"]
    traced_status = run_in_parallel(python, *coverage, *traced, extra_workers=0)
    other_status = run_in_parallel(python, "--tier=default", "-m", "not traced")
    if traced_status:
        print(f"tests: tests of {' or '.join(PURE_PACKAGES)} failed; see above", file=sys.stderr)
    # The report comes last, so that a lack of coverage is not hidden above pages of passed tests.
    return max(other_status, traced_status or run(python, "coverage", *report))


def run_in_parallel(python: "Path", *arguments: str, extra_workers: int = 3) -> int:
    """Run pytest with more workers than cores, because many tests wait for other processes."""
    workers = min(os.cpu_count() or 1, 8) + extra_workers
    options = ["--dist=worksteal", "--durations=10", f"--numprocesses={workers}"]
    return run(python, "pytest", *options, *arguments)


def run(python: "Path", module: str, *arguments: str) -> int:
    """Run a module of the environment in the checkout, and return its exit status."""
    return subprocess.run([python, "-m", module, *arguments], cwd=ROOT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
