"""Render the chart, validate it against the Kubernetes schemas, and run it (as root only).

Kubernetes is not needed. The virtual environment is created as for ``python3 -m tests``.
"""

import argparse
import subprocess
import sys
from pathlib import Path

from build_zipapp import ROOT, BuildError
from tests.__main__ import environment


def main() -> int:
    """Re-execute in the test environment if necessary, then run the scenarios."""
    parser = argparse.ArgumentParser(prog="python3 -m tests.kubernetes", description=__doc__)
    parser.add_argument("scenarios", metavar="SCENARIO", nargs="*", help="run only these")
    parser.add_argument("--render", metavar="DIR", help="only write the plain manifests there")
    parser.add_argument("--file", type=Path, help="the standalone file to run; default: build one")
    arguments = parser.parse_args()
    try:
        python = environment()
    except BuildError as error:
        print(f"tests.kubernetes: {error}", file=sys.stderr)
        return 1
    if Path(sys.prefix) != python.parents[1]:
        command = [str(python), "-m", "tests.kubernetes", *sys.argv[1:]]
        return subprocess.run(command, cwd=ROOT, check=False).returncode
    # These modules need the test environment's packages.
    from tests.kubernetes import plain, rendering, running, validation  # noqa: PLC0415

    if arguments.render:
        plain.write(Path(arguments.render))
        return 0
    problems = [
        f"Kubernetes {version} rejects {error}"
        for version in (validation.OLDEST, validation.NEWEST)
        for error in validation.schema_errors(rendering.render(), version)
    ]
    if not problems and (obstacle := running.why_unavailable()):
        problems = [obstacle]
    if problems:
        print(*problems, sep="\n", file=sys.stderr)
        return 1
    if arguments.file is None:
        subprocess.run([sys.executable, "build_zipapp.py", "--standalone"], cwd=ROOT, check=True)
    return 1 if running.run(arguments.scenarios, arguments.file) else 0


if __name__ == "__main__":
    sys.exit(main())
