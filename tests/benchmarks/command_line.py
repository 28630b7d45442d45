"""``python -m tests.benchmarks.command_line FILE...``: the CPU time of built files' subcommands.

They run against one node with TLS and a token, and against one without.
Each run is compared with a run of ``BASELINE`` just before it.
"""

import argparse
import os
import resource
import shlex
import ssl
import subprocess
import tempfile
from pathlib import Path
from statistics import median

from tests.support.cluster.processes import Cluster, command, running_cluster

BASELINE = ("python3", "-c", "import ssl, json, argparse")
TLS_LINES = ("put app/k v --message why", "get app/k", "log app/", "exec app/ -- true")
PLAINTEXT_LINES = ("put app/k v", "get app/k")


def cpu_seconds(arguments, variables):
    """Run a command, and return its user and system time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(arguments, env=variables, stdout=subprocess.DEVNULL, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def compare(title, lines, variables, options):
    """Print each command's median time, that of the baseline, and their median ratio."""
    print(f"command  baseline  ratio  {title}")
    for line in lines:
        for file in options.files:
            arguments = [f"./{os.path.relpath(file)}", *shlex.split(line)]
            cpu_seconds(arguments, variables)  # The first run unpacks the file.
            pairs = [
                (cpu_seconds(BASELINE, variables), cpu_seconds(arguments, variables))
                for _ in range(options.runs)
            ]
            baseline_ms, own_ms = (1000 * median(each) for each in zip(*pairs, strict=True))
            ratio = median(own / baseline for baseline, own in pairs)
            print(f"{own_ms:4.0f} ms {baseline_ms:6.0f} ms {ratio:6.2f}  {file} {line}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="FILE")
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--path", default="/usr/bin:/bin", help="where to find python3 and true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        variables = {"PATH": options.path, "HOME": name}
        plaintext, tls, pki = (Path(name, each) for each in ("plaintext", "tls", "pki"))
        plaintext.mkdir()
        tls.mkdir()
        with running_cluster(plaintext, 1) as cluster:
            variables["ANCHOR_ENDPOINTS"] = cluster.leader().url
            compare("Without TLS", PLAINTEXT_LINES, variables, options)
        with Cluster(tls, 1, f"--secure={pki / 'node1'}") as cluster:
            (node,) = cluster.nodes
            create = [*command(), "secure", "new", pki, f"--node=node1={node.host}"]
            subprocess.run(create, env=variables, check=True, capture_output=True)
            node.tls_context = ssl.create_default_context(cafile=pki / "ca.crt")
            node.token = (pki / "admin.token").read_text().strip()
            cluster.start()
            variables |= {
                "ANCHOR_ENDPOINTS": node.url,
                "ANCHOR_CA": str(pki / "ca.crt"),
                "ANCHOR_TOKEN": node.token,
            }
            compare("With TLS and a token", TLS_LINES, variables, options)


if __name__ == "__main__":
    main()
