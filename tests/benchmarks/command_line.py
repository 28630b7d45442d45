"""``python -m tests.benchmarks.command_line FILE...``: the time of built files' subcommands.

Each is compared with ``python3 -c pass``, in alternating runs against one node. A flag other than
``--endpoints`` selects the full program instead of :mod:`anchor.cli.quick`.
"""

import os
import subprocess
import sys
import tempfile
import time
import venv
from pathlib import Path
from statistics import median

from tests.cluster.processes import running_cluster

RUNS = 30
LINES = ("put k v", "get k", "ls", "del k", "put k v --timeout=10s", "get k --timeout=10s")


def main():
    with tempfile.TemporaryDirectory() as name, running_cluster(Path(name), 1) as cluster:
        venv.create(f"{name}/bare", symlinks=True)  # without the packages of this machine
        variables = {"PATH": f"{name}/bare/bin", "HOME": name}
        variables["ANCHOR_ENDPOINTS"] = cluster.leader().url
        commands = {"python3 -c pass": ["python3", "-c", "pass"]}
        for file in sys.argv[1:]:
            for line in LINES:
                commands[f"{file} {line}"] = [os.path.realpath(file), *line.split()]
        seconds = {line: [] for line in commands}
        for _ in range(RUNS):
            for line, command in commands.items():
                began = time.perf_counter()
                subprocess.run(command, env=variables, stdout=subprocess.DEVNULL, check=True)
                seconds[line].append(time.perf_counter() - began)
    bare = median(seconds["python3 -c pass"])
    for line, samples in seconds.items():
        print(f"{1000 * median(samples):5.1f} ms {median(samples) / bare:5.1f}  {line}")


if __name__ == "__main__":
    main()
