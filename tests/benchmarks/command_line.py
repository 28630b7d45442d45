"""``python -m tests.benchmarks.command_line FILE...``: the CPU time of built files' commands.

Each short command runs against a node with TLS and a token, in turns with etcdctl against an etcd
with TLS and a user. Where etcdctl has no such command, it reads a key. Two more rows start with an
empty cache: the first ``get`` on a host, and three nodes until a write succeeds, beside three
members of etcd. ``--save`` publishes the results of one file, which this checkout must have built.
"""

import argparse
import os
import shlex
import ssl
import subprocess
import tempfile
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE, NODE_FILES
from anchor.settings import VERSION
from tests.benchmarks import page
from tests.benchmarks.comparison.clusters import Etcd
from tests.benchmarks.comparison.results import ETCD, OURS, Row
from tests.benchmarks.harness.wrk import cpu_seconds
from tests.benchmarks.publishing import saved
from tests.benchmarks.publishing.commands import SHORT_COMMAND
from tests.support.cli.short_commands import LINES, Line, prepared_node
from tests.support.cluster.processes import Cluster
from tests.support.etcd.servers import EtcdCluster, program
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

ETCD_TRANSACTION = "\nput other v\n\n\n"
FIRST_START_SECONDS = 300
ETCD_SUITE = "sid"  # Debian unstable, from which the other published comparisons take etcd


def time_command(arguments, variables, directory, stdin=os.devnull, exit_code=0):
    """Run a command, and return the user and system time of all its processes."""
    with (
        Path(directory, stdin).open("rb") as source,
        tempfile.TemporaryFile() as output,
        subprocess.Popen(
            arguments, cwd=directory, env=variables, stdin=source, stdout=output, stderr=output
        ) as process,
    ):
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        assert process.returncode == exit_code, (arguments, output.read())
    return usage.ru_utime + usage.ru_stime


def report(file, name, title, pairs):
    """Print the median times of anchor and etcd, and that of their ratios, and return the row."""
    runs = ([{"value": 1000 * seconds} for seconds in each] for each in zip(*pairs, strict=True))
    row = Row(name, title, 0, dict(zip((OURS, ETCD), runs, strict=True)))
    times = f"{row.median(OURS):6.0f} ms {row.median(ETCD):6.0f} ms"
    print(f"{times} {row.paired_ratio('value'):6.1f}  {file.name}: {title}", flush=True)
    return row


def etcd_cluster(directory, count, *flags):
    return EtcdCluster(directory, count, *flags, etcd=program("etcd", ETCD_SUITE))


def with_tls(cluster, pki):
    """Give each server of either kind its certificate, and return the cluster."""
    for number, server in enumerate(cluster.nodes, 1):
        own, ca = pki / f"node{number}", pki / CA_FILE
        server.tls_context = ssl.create_default_context(cafile=ca)
        if isinstance(cluster, Cluster):
            server.token = (pki / ADMIN_TOKEN_FILE).read_text().strip()
            server._flags += (f"--secure={own}",)
        else:
            certificate, key = (own / name for name in NODE_FILES)
            server._flags += (f"--peer-trusted-ca-file={ca}",)
            for port in ("", "peer-"):
                server._flags += (f"--{port}cert-file={certificate}", f"--{port}key-file={key}")
    return cluster


@contextmanager
def prepared_etcd(directory):
    """Run an etcd with the certificate of the prepared node, and yield etcdctl's command."""
    pki = directory / "pki"
    with with_tls(etcd_cluster(directory, 1, "--bcrypt-cost=4"), pki) as cluster:
        cluster.start()
        connection = f"--endpoints={cluster.nodes[0].url}", f"--cacert={pki / CA_FILE}"
        etcdctl = [program("etcdctl", ETCD_SUITE), *connection]
        for line in ("put app/k v", "user add root:pw", "user grant-role root root", "auth enable"):
            subprocess.run([*etcdctl, *line.split()], check=True, capture_output=True)
        (directory / "etcd.txn").write_text(ETCD_TRANSACTION)
        yield [*etcdctl, "--user=root:pw"]


def compare_commands(directory, variables, etcdctl, options):
    def own(file, line, **more):
        arguments = [file, *line.arguments()]
        return time_command(arguments, variables | more, directory, line.stdin, line.exit_code)

    def peer(line):
        arguments = [*etcdctl, *Line(line.etcdctl).arguments()]
        return time_command(arguments, variables, directory, "etcd.txn")

    def first_get(file):
        with tempfile.TemporaryDirectory(dir=directory) as home:
            return own(file, LINES[0], HOME=home)

    for line in (each for each in LINES if each.text.startswith(options.only)):
        for file in options.files:
            own(file, line)  # The first run may unpack what the command needs.
            pairs = [(own(file, line), peer(line)) for _ in range(options.runs)]
            yield report(file, SHORT_COMMAND, line.text, pairs)
    for file in options.files if options.first_runs else ():
        pairs = [(first_get(file), peer(LINES[0])) for _ in range(options.first_runs)]
        yield report(file, "first-get", "The first `get` on a host", pairs)


def time_first_write(cluster, start, *request):
    """Start a new cluster, and return its CPU time and the elapsed time until a write succeeds."""
    with cluster:
        started_at = time.monotonic()
        for server in cluster.nodes:
            start(server)

        def writes():
            try:
                return cluster.nodes[0].request(*request)[0] == 200
            except OSError:
                return False

        eventually("a write succeeds", writes, FIRST_START_SECONDS)
        elapsed = time.monotonic() - started_at
        return sum(map(cpu_seconds_of, cluster.nodes)), elapsed


def cpu_seconds_of(server):
    """Return the time of a server's processes, and of those that it has already waited for."""
    fields = Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()
    ended = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    return cpu_seconds(server.process.pid) + ended


def start_on_new_host(file, node):
    arguments = node.command_line()
    cache = {"SHIV_ROOT": f"{node.directory}-cache"}
    node.start_command([str(file), *arguments[arguments.index("--id") :]], cache)


def compare_first_starts(file, runs):
    results = []
    for _ in range(runs):
        with tempfile.TemporaryDirectory() as name:
            directory = Path(name)
            pki = create_pki(directory / "pki", "node1", "node2", "node3")
            nodes = with_tls(Cluster(directory, 3), pki)
            own = time_first_write(nodes, partial(start_on_new_host, file), "PUT", "/kv/k", b"v")
            put = "POST", "/v3/kv/put", b'{"key": "aw=="}'
            members = with_tls(etcd_cluster(directory, 3), pki)
            peer = time_first_write(members, lambda member: member.start(), *put)
            results.append([*zip(own, peer, strict=True)])
    cpu, elapsed = zip(*results, strict=True)
    yield report(file, "first-start", "The first start of three nodes", cpu)
    yield report(file, "first-start-elapsed", "The same start, in elapsed time", elapsed)


def parse():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=lambda text: Path(text).absolute(), metavar="FILE")
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--first-runs", type=int, default=3, help="for the rows of a new host")
    parser.add_argument(
        "--only", default="", metavar="'get ls'", type=lambda text: (*shlex.split(text),) or "",
        help="how the timed commands start",
    )  # fmt: skip
    parser.add_argument("--path", default="/usr/bin:/bin", help="where to find python3 and true")
    parser.add_argument("--save", action="store_true", help="replace the published figures")
    options = parser.parse_args()
    if options.save:
        enough_runs = min(options.runs, options.first_runs) >= saved.MIN_RUNS
        if len(options.files) > 1 or options.only or not enough_runs:
            parser.error(f"--save needs one FILE, all commands and at least {saved.MIN_RUNS} runs")
        version = subprocess.check_output([*options.files, "--version"], text=True).split()[1]
        if version != VERSION:
            parser.error(f"the file has the version {version}, not {VERSION}: build it again")
    return options


def measure(options):
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with prepared_node(directory) as variables, prepared_etcd(directory) as etcdctl:
            host = {"PATH": options.path, "HOME": name}
            yield from compare_commands(directory, variables | host, etcdctl, options)
    for file in options.files if options.first_runs else ():
        yield from compare_first_starts(file, options.first_runs)


def main():
    options = parse()
    print("   anchor      etcd  ratio")
    rows = list(measure(options))
    if options.save:
        etcd = Etcd(Path(program("etcd", ETCD_SUITE))).version()
        saved.save("commands", rows, saved.Setup.current(etcd, options.runs, seconds=0))
        page.write()


if __name__ == "__main__":
    main()
