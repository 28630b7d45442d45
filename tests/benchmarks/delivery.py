"""``python -m tests.benchmarks.delivery``: the latency of ``sync``, and what it costs while idle.

One ``sync`` follows 100 keys on an idle cluster of three nodes. The latency runs from the start of
a put until the file has the value. The memory is the RSS of all processes of ``sync`` after the
changes and an idle time, during which the cluster's revisions are counted. Set ``FILE_UNDER_TEST``
to measure a built ``anchor.pyz``.

The last line is the CPU time of an idle ``sync`` of 3,000 keys to a directory, from a node with
TLS. Its target is 0.5% of a core.
"""

import argparse
import os
import subprocess
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median

from anchor.agent.delivery.reconciler import RECHECK_SECONDS
from anchor.client import Client
from tests.benchmarks.harness.wrk import cpu_seconds
from tests.benchmarks.large_inputs import Inputs
from tests.support.cluster.processes import command, running_cluster
from tests.support.waiting import eventually

KEYS, DIRECTORY_KEYS = 100, 3000
IDLE_PASSES = 6
PAUSE_SECONDS = 0.5  # between changes, so that they are not one burst
POLL_SECONDS = 0.002
TEMPLATE = "{% for name, value in keys.items() %}{{ name }} {{ value }};\n{% endfor %}"
WITH_TEMPLATE, WITH_ROLLOUT = ("--template", "{template}"), ("--rollout", "rollouts/app")
VARIANTS = {
    "JSON": ("--format", "json"),
    "YAML": ("--format", "yaml"),
    "Template": WITH_TEMPLATE,
    "JSON, rollout": ("--format", "json", *WITH_ROLLOUT),
    "Template, rollout": (*WITH_TEMPLATE, *WITH_ROLLOUT),
}


def rss_bytes(process_id):
    """Return the resident memory of a process and of all its descendants."""
    status = Path(f"/proc/{process_id}/status").read_text()
    own = 1024 * int(status.partition("VmRSS:")[2].split()[0])
    tasks = Path(f"/proc/{process_id}/task").glob("*/children")  # any thread may start a process
    return own + sum(rss_bytes(int(child)) for task in tasks for child in task.read_text().split())


@contextmanager
def syncing(variables, path, flags):
    line = [*command(), "sync", "app/", "--to", str(path), *flags, "--", "true"]
    with subprocess.Popen(line, env=variables, stdout=subprocess.DEVNULL) as process:
        try:
            eventually("sync writes the file", path.exists)
            yield process
        finally:
            process.terminate()


def delivery_seconds(client, path):
    time.sleep(PAUSE_SECONDS)
    value = os.urandom(8).hex()
    began = time.perf_counter()
    client.put("app/key0", value)
    eventually("the file changes", lambda: value in path.read_text(), poll_seconds=POLL_SECONDS)
    return time.perf_counter() - began


def measure(client, process, path, arguments):
    """Return the figures of one ``sync`` process, as a line of text."""
    seconds = [delivery_seconds(client, path) for _ in range(arguments.changes)]
    time.sleep(2 * PAUSE_SECONDS)  # A rollout reports the last change after the file has it.
    revision = client.items("app/").revision
    time.sleep(arguments.idle_seconds)
    revisions = client.items("app/").revision - revision
    return (
        f"median {median(seconds):.3f} s, worst {max(seconds):.3f} s;"
        f" idle: {rss_bytes(process.pid) / (1 << 20):.1f} MiB, {revisions} revisions"
    )


def idle_share_of_a_core() -> float:
    """Return what ``sync`` to a directory costs, once it has read its new files."""
    with ExitStack() as stack:
        inputs = Inputs(stack, DIRECTORY_KEYS)
        assert inputs.keys == "app/"
        path = inputs.directory / "synced"
        process = stack.enter_context(syncing(inputs.variables, path, ("--format", "dir")))
        time.sleep(4.5 * RECHECK_SECONDS)
        before, seconds = cpu_seconds(process.pid), IDLE_PASSES * RECHECK_SECONDS
        time.sleep(seconds)
        return (cpu_seconds(process.pid) - before) / seconds


def main():
    parser = argparse.ArgumentParser("python -m tests.benchmarks.delivery", description=__doc__)
    parser.add_argument("--changes", type=int, default=20, help="per variant (20)")
    parser.add_argument("--idle-seconds", type=float, default=20, help="per variant (20)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, running_cluster(Path(name), 3) as cluster:
        endpoints = ",".join(node.url for node in cluster.nodes)
        variables = {**os.environ, "ANCHOR_ENDPOINTS": endpoints}
        template = Path(name, "app.j2")
        template.write_text(TEMPLATE)
        with Client(endpoints) as client:
            for number in range(KEYS):
                client.put(f"app/key{number}", "v" * 50)
            for number, (title, flags) in enumerate(VARIANTS.items()):
                path = Path(name, f"app{number}.conf")
                filled = [flag.format(template=template) for flag in flags]
                with syncing(variables, path, filled) as process:
                    print(f"{title:19}{measure(client, process, path, arguments)}", flush=True)
    print(f"{'Directory':19}idle: {idle_share_of_a_core():.2%} of a core")


if __name__ == "__main__":
    main()
