"""Runs the tests on a machine that has only Python; ``.build/interpreters.py`` chooses which.

``python3 -m tests``                runs the default tier with fewer examples and no costly tests
``python3 -m tests --default``      runs the default tier: no root, and only packages from PyPI
``python3 -m tests --quick``        checks lint, types, layers, documents and released names
``python3 -m tests --coverage``     requires full branch coverage of the pure packages
``python3 -m tests --system``       runs the system tier
``python3 -m tests --extended``     runs the extended tier
``python3 -m tests --exclusive``    runs the tests that need all cores, one at a time
``python3 -m tests --all``          runs all of the above, with a fresh seed for the random tests
``python3 -m tests ARGUMENT…``      passes the arguments to pytest instead: paths, -k, -x …
``python3 -m tests --environment``  only creates the environment and prints its interpreter's path

Arguments after one of these options go to pytest. After ``--all`` they must not select tests.
``tests/README.md`` describes the tiers.

The first run creates a virtual environment below ``.cache/`` from the lock files in ``.build/``: a
small one for the default tier, and one with all development tools for the other commands. An
environment is recreated when a lock file or the interpreter changes.
"""

import hashlib
import os
import secrets
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from build_zipapp import (
    LOCKS,
    ROOT,
    BuildError,
    check_has_wheels,
    create_environment,
    install,
    switch_if_needed,
)
from tests.support import quick
from tests.support.plugins.branch_coverage import PURE_PACKAGES
from tests.support.scale import REDUCED_SCALE

# The lock files of each step share no package, so they are installed at the same time.
SMALL = (("runtime", "tests"),)
FULL = (("tools",), ("development",))

_CORES = min(os.cpu_count() or 1, 8)


def main(arguments: "list[str]") -> int:
    """Run the command line and return its exit status."""
    try:
        switch_if_needed(["-m", "tests", *arguments])
        check_has_wheels(sys.platform)
        if not arguments:
            return run_short()
        if arguments == ["--environment"]:
            print(environment())
            return 0
        if arguments[0] == "--all":
            return run_all(*arguments[1:])
        if arguments[0] in STEPS:
            return STEPS[arguments[0]](*arguments[1:])
        return run(environment(), "pytest", "--tier=all", *arguments)
    except (BuildError, OSError) as error:
        print(f"tests: {error}", file=sys.stderr)
        return 1


def environment(steps: "tuple[tuple[str, ...], ...]" = FULL) -> "Path":
    """Create a virtual environment if necessary, and return the path of its interpreter."""
    import fcntl  # noqa: PLC0415 - Windows lacks it, and must reach the message of `main`

    locks = b"".join((LOCKS / f"{name}.txt").read_bytes() for name in steps[-1])
    digest = hashlib.sha256(f"{sys.version} {sys.base_prefix}".encode() + locks).hexdigest()
    directory = ROOT / ".cache" / f"environment-{digest[:12]}"
    finished = directory / "finished"
    if finished.exists():
        return directory / "bin" / "python"
    directory.parent.mkdir(exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock_file:
        fcntl.flock(lock_file, fcntl.LOCK_EX)
        if not finished.exists():  # another process may have created it meanwhile
            print(f"tests: creating {directory.relative_to(ROOT)} …", file=sys.stderr, flush=True)
            python = create_environment(directory)
            with ThreadPoolExecutor() as pool:
                for names in steps:
                    list(pool.map(partial(install, python), names))
            finished.touch()
    return directory / "bin" / "python"


def run_quick_checks(*arguments: str) -> int:
    """Run the checks of ``tests/support/quick.py``."""
    return quick.run_checks(environment(), *arguments)


def run_default_tier(*arguments: str) -> int:
    """Run the default tier in the small environment."""
    return run_in_parallel(environment(SMALL), _CORES + 1, "--tier=default", *arguments)


def run_short() -> int:
    """Run the default tier with fewer random examples, and without its costly tests."""
    scale = os.environ.setdefault("TEST_SCALE", str(REDUCED_SCALE))
    print(f"tests: a short run with TEST_SCALE={scale}; --default runs the whole tier", flush=True)
    selection = "--tier=default", "-m", "not costly", "--shard=worker"
    return run_in_parallel(environment(SMALL), _CORES + 2, *selection)


def run_tier(tier: str, extra_workers: int, *arguments: str) -> int:
    """Run a later tier with more workers than cores, because its tests wait for other processes."""
    # Other steps run the exclusive tests, and the traced ones with the default seed.
    markers = "not exclusive" if "TEST_SEED" in os.environ else "not exclusive and not traced"
    selection = [f"--tier={tier}", "-m", markers]
    has_paths = not all(each.startswith("--") for each in arguments)
    if tier == "system" and not has_paths:  # a path may ask for one of these
        selection += [f"--deselect={test}" for test in quick.TESTS]
    return run_in_parallel(environment(), _CORES + extra_workers, *selection, *arguments)


def run_exclusive(*arguments: str) -> int:
    """Run the tests that need all cores, one at a time."""
    return run(environment(), "pytest", "-m", "exclusive", *arguments)


def check_coverage(*arguments: str) -> int:
    """Run the deterministic tests of the pure packages, and require full branch coverage."""
    traced = ["-m", "traced", *(f"tests/{name}" for name in PURE_PACKAGES)]
    coverage = [*(f"--cov=anchor.{name}" for name in PURE_PACKAGES), "--cov-report="]
    report = ["report", "--show-missing", "--skip-covered", "--fail-under=100"]
    python = environment()
    # With another seed, a random test could miss a branch by chance.
    status = run_in_parallel(python, _CORES, *coverage, *traced, *arguments, TEST_SEED="0")
    return status or run(python, "coverage", *report)


STEPS = {
    "--quick": run_quick_checks,
    "--default": run_default_tier,
    "--coverage": check_coverage,
    "--system": partial(run_tier, "system", 4),
    "--extended": partial(run_tier, "extended", 3),
    "--exclusive": run_exclusive,
}


def run_all(*arguments: str) -> int:
    """Run every step, even after a failure, and name those that failed."""
    seed = os.environ.setdefault("TEST_SEED", str(1 + secrets.randbelow(1_000_000)))
    print(f"tests: TEST_SEED={seed}", flush=True)
    failed = [option for option, step in STEPS.items() if step(*arguments)]
    for option in failed:
        print(f"tests: failed: TEST_SEED={seed} python3 -m tests {option}", file=sys.stderr)
    return 1 if failed else 0


def run_in_parallel(python: "Path", workers: int, *arguments: str, **variables: str) -> int:
    """Run pytest with this many workers."""
    options = ["--dist=worksteal", "--durations=10", f"--numprocesses={workers}"]
    return run(python, "pytest", *options, *arguments, **variables)


def run(python: "Path", module: str, *arguments: str, **variables: str) -> int:
    """Run a module of the environment in the checkout, and return its exit status."""
    command = [python, "-m", module, *arguments]
    return subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=False).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
