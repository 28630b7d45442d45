"""``python -m tests.benchmarks.large_inputs [WORD...]``: how subcommands grow with their input.

Each row runs at a usual size and at ten times that, against a node with TLS and a token that has
only that size's data. A run with a tiny input gives the cost of starting. The ratios leave that
cost out, so that it hides nothing: linear growth gives about 10, and more than 15 fails. ``node``
is the node's CPU time.

A row with a peer is followed by the peer's results. The last columns of that line divide the row's
CPU time for the large input by the peer's: that of the command alone, and with the node's.
"""

import argparse
import base64
import json
import os
import secrets
import shlex
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cached_property
from itertools import batched
from pathlib import Path
from typing import NamedTuple

from anchor.client.encryption import encrypt
from anchor.conventions.jobs import Record
from anchor.security.names import CA_FILE, NODE_FILES
from tests.benchmarks.history import call, load
from tests.support.cluster.processes import Cluster, ServerProcess, command, descendants_of
from tests.support.cluster.secure import make_secure
from tests.support.etcd.servers import EtcdCluster, program

MAX_RATIO = 15
MAX_RUNS = 3  # of a row that has a peer or exceeds the ratio; the cheapest run of each size counts
TINY_KEYS = 50
ETCD_OPERATIONS = 128  # in a transaction

# Arguments for a shell, with the members of ``Inputs`` in braces. Rows that write come last.
ROWS = {
    "get": "get {keys} --prefix",
    "ls": "ls {keys}",
    "du": "du {keys}",
    "top": "top {keys} --once",
    "log": "log {keys} --values --limit {count}",
    "watch": "watch {keys} --prefix --since 1 | head -n {count}",
    "diff in time": "diff {keys} --from 1",
    "diff of prefixes": "diff {keys} {other_keys}",
    "diff of a long value": "diff {long_values}",
    "export": "export --prefix {keys}",
    "export as YAML": "export --prefix {keys} --format yaml",
    "exec": "exec {keys} -- true || test $? = 1",  # Too many variables are refused.
    "sync": "sync {keys} --to out.env --once",
    "sync to a directory": "sync {keys} --to $(mktemp -dp .) --format dir --once",
    "sync of faulty instances": "sync {services} --template {template} --to out.conf --once",
    "services": "services --prefix {services} --all",
    "jobs": "jobs {jobs}",
    "locks": "locks {locks} | grep locks/",
    "copy's preview": "copy {keys} {other_keys} --dry-run",
    "copy of named directories": "copy {keys} new/ $(cat {directory_names}) --dry-run",
    "copy with clashes": "copy {keys} {clashing_keys} --dry-run; test $? = 4",
    "import of .env": "import {env_file} --prefix new/ --dry-run",
    "import of CSV": "import {csv_file} --prefix new/ --dry-run",
    "import of JSON": "import {json_file} --prefix new/ --flatten --dry-run",
    "import of YAML": "import {yaml_file} --prefix new/ --flatten --dry-run",
    "import of TOML": "import {toml_file} --prefix new/ --flatten --dry-run",
    "import of INI": "import {toml_file} --format ini-php --prefix new/ --flatten --dry-run",
    "import of properties": "import {env_file} --format properties --prefix new/ --dry-run",
    "import of a long string": "import {long_json_file} --prefix new/ --dry-run",
    "import of a directory": "import {files} --prefix new/ --dry-run",
    "import of a workspace": "import {workspace} --prefix new/ --dry-run; test $? = 1",
    "encrypt": "encrypt --recipient {recipient} < {env_file}",
    "decrypt": "decrypt --file {secrets_file} --identity {identity}",
    "reencrypt of a file": "reencrypt --file {secrets_file} {reencryption}",
    "reencrypt of a workspace": "reencrypt --file {workspace} {reencryption}",
    "snapshot save": "snapshot save {backup}.$$ {twins.flags}",
    "snapshot restore": "snapshot restore {backup} --id a --dir $(mktemp -dp .)",
    "put": "put value < {value_file}",
    "txn": "txn {txn_file}",
    "copy": "copy {keys} {fresh_prefix} --yes",
    "import": "import {env_file} --prefix {fresh_prefix} --yes",
    "reencrypt of a prefix": "reencrypt {secrets} {reencryption}",
    "import with --prune": "import {env_file} --prefix {fresh_keys} --prune --yes",
    "undo": "undo {fresh_revisions} --yes",
    "revert": "revert {fresh_keys} --to 1 --yes",
    "revert of changed values": "revert {changed_keys} --yes",
    "del": "del {fresh_keys} --prefix",
}

# Whole lines for a shell: the programs that use the Python client, and then the subcommands.
LINES = {
    "items": "{items} blocking {large_values} {count}",
    "items with asyncio": "{items} asyncio {large_values} {count}",
    **{title: f"{{anchor}} {row}" for title, row in ROWS.items()},
}

# For the title of a row, the name and the line of another way to do as much work.
PEERS = {
    "items": ("aetcd", "{items} aetcd {large_values} {count}"),
    "items with asyncio": ("aetcd", "{items} aetcd {large_values} {count}"),
    "get": ("etcdctl", "{etcdctl} get {etcd_keys} --prefix"),
    "snapshot save": ("etcdctl", "{twins.etcdctl} snapshot save {etcd_backup}.$$"),
    "snapshot restore": (
        "etcdctl",
        "{twins.etcdctl} snapshot restore {etcd_backup} --data-dir $(mktemp -dp .)",
    ),
    "del": ("etcdctl", "{etcdctl} del {fresh_etcd_keys} --prefix"),
    "reencrypt of a prefix": (
        "import --encrypt",
        "{anchor} import {few_lines} --prefix {fresh_prefix} --encrypt '*' --recipient {recipient}",
    ),
    "revert": ("copy", LINES["copy"]),
    "revert of changed values": ("copy", "{anchor} copy {other_keys} {fresh_keys} --all --yes"),
}

# The subcommands whose files or prefixes have no size that matters, and why.
WITHOUT_ROW = {
    "bench": "it creates its own keys",
    "doctor": "it only writes its file",
    "edit": "its files are keys for encryption",
    "install": "its files are certificates and settings",
    "issuer add": "its files are certificates and public keys",
    "keygen": "it only writes its file",
    "recover": "it opens a data directory as a node does, which tests.benchmarks measures",
    "register": "it writes one key",
    "token new": "it reads no key of its prefixes",
    "user grant": "it reads no key of its prefixes",
    "user revoke": "it reads no key of its prefixes",
}

# A child's peak memory starts at that of its parent, so a small process starts each command.
LAUNCHER = """
import os, sys
_, status, usage = os.wait4(os.posix_spawnp("sh", ["sh", "-c", sys.argv[1]], os.environ), 0)
print(status, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
"""


class Inputs:
    """Creates files and keys of one size on demand. ``few`` is the number of costly items.

    ``stack`` stops the servers and removes the files.
    """

    anchor = shlex.join(command())
    items = shlex.join([sys.executable, "-m", "tests.benchmarks.items"])

    def __init__(self, stack: ExitStack, count: int) -> None:
        self.count, self.few = count, count // 5
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.variables = os.environ | {"PYTHONPATH": str(Path.cwd())}
        self._stack, self._pki = stack, self.directory / "pki"
        self._fresh_prefixes = 0
        cluster = stack.enter_context(Cluster(self.directory, 1))
        (self.node,) = cluster.nodes
        self._run("secure", "new", self._pki, f"--node={self.node.node_id}={self.node.host}")
        make_secure(self.node, self._pki)
        cluster.start()
        self.servers: list[ServerProcess] = [self.node]
        self.variables |= {
            "ANCHOR_ENDPOINTS": self.node.url,
            "ANCHOR_CA": str(self._pki / CA_FILE),
            "ANCHOR_TOKEN": self.node.token,
        }

    def __getitem__(self, name: str) -> object:
        return getattr(self, name)

    def _file(self, name: str, text: str) -> Path:
        (self.directory / name).write_text(text)
        return self.directory / name

    def _store(self, prefix: str, values: dict[str, str]) -> str:
        lines = [{"key": prefix + name, "value": each} for name, each in values.items()]
        load(self.node, lines, 5000)
        return prefix

    def _run(self, *arguments: object) -> str:
        line = [*command(), *map(str, arguments)]
        done = subprocess.run(line, env=self.variables, check=True, capture_output=True, text=True)
        return done.stdout.strip()

    def _store_in_etcd(self, prefix: str, values: dict[str, str]) -> str:
        def encode(text: str) -> str:
            return base64.b64encode(text.encode()).decode()

        for batch in batched(values.items(), ETCD_OPERATIONS, strict=False):
            puts = ({"key": encode(prefix + name), "value": encode(each)} for name, each in batch)
            body = json.dumps({"success": [{"request_put": each} for each in puts]})
            call(self.etcd, "POST", "/v3/kv/txn", body.encode())
        return prefix

    def _revision(self) -> int:
        return json.loads(call(self.node, "GET", "/revision"))["revision"]

    def _settings(self, value: str) -> dict[str, str]:
        return {f"group{n // 5}/name{n}": f"{value} {n}" for n in range(self.count)}

    def _lines(self, pattern: str) -> str:
        return "".join(pattern.format(n) for n in range(self.count))

    @cached_property
    def etcd(self) -> ServerProcess:
        """A member of etcd with the node's certificate."""
        certificate, key = (self._pki / self.node.node_id / name for name in NODE_FILES)
        files = f"cert-file={certificate}", f"key-file={key}"
        flags = (f"--{side}{each}" for side in ("", "peer-") for each in files)
        cluster = self._stack.enter_context(EtcdCluster(self.directory, 1, *flags))
        (member,) = cluster.nodes
        member.tls_context = self.node.tls_context
        cluster.start()
        self.servers.append(member)
        return member

    @cached_property
    def etcdctl(self) -> str:
        flags = f"--endpoints={self.etcd.url}", f"--cacert={self._pki / CA_FILE}"
        return shlex.join([program("etcdctl"), *flags, "--command-timeout=10m"])

    @cached_property
    def etcd_keys(self) -> str:
        return self._store_in_etcd("app/", self._settings("old"))

    @property
    def fresh_etcd_keys(self) -> str:
        return self._store_in_etcd("fresh/", self._settings("old"))

    @cached_property
    def large_values(self) -> str:
        return self._store("large/", self._settings("v" * 1024))

    @cached_property
    def keys(self) -> str:
        return self._store("app/", self._settings("old"))

    @cached_property
    def other_keys(self) -> str:
        return self._store("other/", self._settings("new"))

    @cached_property
    def clashing_keys(self) -> str:
        return self._store("clash/", {f"group{n}": "" for n in range(self.few)})

    @property
    def fresh_prefix(self) -> str:
        self._fresh_prefixes += 1
        return f"fresh{self._fresh_prefixes}/"

    @property
    def fresh_keys(self) -> str:
        return self._store(self.fresh_prefix, self._settings("old"))

    @property
    def changed_keys(self) -> str:
        prefix, revision = self.fresh_keys, self._revision()
        return f"{self._store(prefix, self._settings('new'))} --to {revision}"

    @property
    def fresh_revisions(self) -> str:
        first, prefix = self._revision() + 1, self.fresh_keys
        return f"{first}-{self._revision()} --prefix {prefix}"

    @cached_property
    def long_values(self) -> str:
        texts = (self._lines(f"a{{0}}\nb{{0}} {word}\n") for word in "xy")
        return " ".join(self._store(f"long{n}/", {"text": each}) for n, each in enumerate(texts))

    @cached_property
    def services(self) -> str:
        metadata = ({"zone": "a"} if n % 2 else {} for n in range(self.few))
        values = (json.dumps({"host": "a", "port": 80, "meta": each}) for each in metadata)
        return self._store("services/", {f"web/{n}": each for n, each in enumerate(values)})

    @cached_property
    def template(self) -> Path:
        return self._file("web.j2", "{% for each in instances %}{{ each.meta.zone }}{% endfor %}")

    @cached_property
    def jobs(self) -> str:
        return self._store("jobs/", {f"{n}.ticks": Record().encode() for n in range(self.few)})

    @cached_property
    def locks(self) -> str:
        def holder(number: int) -> dict[str, object]:
            response = call(self.node, "POST", "/sessions", b'{"ttl_seconds":3600}')
            session = json.loads(response)["session"]
            return {"key": f"locks/{number}/{session[:16]}", "value": "", "session": session}

        with ThreadPoolExecutor(16) as pool:
            load(self.node, list(pool.map(holder, range(self.few))), 5000)
        return "locks/"

    @cached_property
    def directory_names(self) -> Path:
        return self._file("names", " ".join(f"group{n}/" for n in range(self.few)))

    @cached_property
    def env_file(self) -> Path:
        return self._file("app.env", self._lines("NAME{0}=value {0}\n"))

    @cached_property
    def few_lines(self) -> Path:
        return self._file("few.env", "".join(f"NAME{n}=password\n" for n in range(self.few)))

    @cached_property
    def csv_file(self) -> Path:
        return self._file("app.csv", "key,value\n" + self._lines("name{0},value {0}\n"))

    @cached_property
    def json_file(self) -> Path:
        return self._file("app.json", "{" + self._lines('"name{0}": "http://{0}",\n') + "}")

    @cached_property
    def long_json_file(self) -> Path:
        return self._file("long.json", json.dumps({"text": "a // b\n" * 2 * self.count}))

    @cached_property
    def yaml_file(self) -> Path:
        return self._file("app.yaml", self._lines("name{0}: value {0}\n"))

    @cached_property
    def toml_file(self) -> Path:
        return self._file("app.toml", "[app]\n" + self._lines('name{0} = "value {0}"\n'))

    @cached_property
    def value_file(self) -> Path:
        return self._file("value", "line\n" * 2 * self.count)

    @cached_property
    def txn_file(self) -> Path:
        puts = [{"put": f"txn/{n}", "value": "v" * self.few} for n in range(50)]
        return self._file("txn.json", json.dumps({"then": puts}))

    @cached_property
    def files(self) -> Path:
        (self.directory / "files").mkdir()
        for number in range(self.few):
            self._file(f"files/{number}", "value")
        return self.directory / "files"

    @cached_property
    def workspace(self) -> Path:
        """Each package links to the next two, as pnpm links dependencies."""
        count = 15 + self.count // 50
        for number in range(count):
            package = self.directory / f"workspace/p{number}"
            (package / "node_modules").mkdir(parents=True)
            (package / ".env").write_text(self._secret)
            for other in range(number // 15 * 15, number)[-2:]:
                (package / f"node_modules/p{other}").symlink_to(f"../../p{other}")
        return self.directory / "workspace"

    @cached_property
    def recipient(self) -> str:
        return self._run("keygen", self.directory / "identity")

    @cached_property
    def identity(self) -> Path:
        assert self.recipient
        return self.directory / "identity"

    @cached_property
    def reencryption(self) -> str:
        return f"--identity {self.identity} --recipient {self.recipient}"

    @cached_property
    def _secret(self) -> str:
        return encrypt(b"password", [self.recipient]).decode()

    @cached_property
    def secrets_file(self) -> Path:
        return self._file("secrets.env", f"NAME={self._secret}\n" * self.few)

    @cached_property
    def secrets(self) -> str:
        return self._store("secrets/", {str(n): self._secret for n in range(self.few)})

    @cached_property
    def twins(self) -> Inputs:
        """Another node and an etcd, which have only the same keys, with random values of 1 KiB."""
        twins = Inputs(self._stack, self.count)
        values = {name: secrets.token_urlsafe(768) for name in self._settings("")}
        twins._store("app/", values)
        twins._store_in_etcd("app/", values)
        self.servers += twins.servers
        return twins

    @property
    def flags(self) -> str:
        files = f"--ca={self._pki / CA_FILE}", f"--token-file={self._pki / 'admin.token'}"
        return shlex.join([f"--endpoints={self.node.url}", *files])

    @cached_property
    def backup(self) -> Path:
        self.twins._run("snapshot", "save", self.directory / "all.backup")
        return self.directory / "all.backup"

    @cached_property
    def etcd_backup(self) -> Path:
        line = [*shlex.split(self.twins.etcdctl), "snapshot", "save", self.directory / "etcd.db"]
        subprocess.run(line, check=True, capture_output=True)
        return self.directory / "etcd.db"


class Cost(NamedTuple):
    """The CPU time and peak memory of a command, and the CPU time of the node."""

    seconds: float
    mib: float
    node_seconds: float


NOISE = Cost(0.1, 4, 0.1)  # A smaller increase over the tiny input counts as this much.
MIN_PEER_SECONDS = 0.01  # the resolution of a server's CPU time


def cpu_seconds(servers: list[ServerProcess]) -> float:
    """Return the CPU time of all threads of the servers, and of their child processes."""
    ticks = 0
    for server in servers:
        for pid in server.process.pid, *descendants_of(server.process.pid):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
    return ticks / os.sysconf("SC_CLK_TCK")


def measure(line: str, inputs: Inputs) -> Cost:
    """Run a line, which must succeed."""
    line = f"({line.format_map(inputs)}) > /dev/null"
    before = cpu_seconds(inputs.servers)
    done = subprocess.run(
        [sys.executable, "-S", "-c", LAUNCHER, line],
        cwd=inputs.directory, env=inputs.variables, stdin=subprocess.DEVNULL,
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    status, seconds, mib = map(float, done.stdout.split())
    assert not status, f"{line}: {done.stderr[-1000:]}"
    return Cost(seconds, mib, cpu_seconds(inputs.servers) - before)


def ratios(tiny: Cost, usual: Cost, large: Cost) -> list[float]:
    """Return by how much each figure grows from the usual to the large input."""
    metrics = zip(tiny, usual, large, NOISE, strict=True)
    return [(last - first) / max(middle - first, least) for first, middle, last, least in metrics]


def relative_time(own: list[Cost], peer: list[Cost]) -> tuple[float, float]:
    """Return ``own`` divided by ``peer``, without their start: alone, and with the nodes."""
    (seconds, node), (peer_seconds, peer_node) = (
        (large.seconds - tiny.seconds, large.node_seconds - tiny.node_seconds)
        for tiny, _, large in (own, peer)
    )
    alone = seconds / max(peer_seconds, MIN_PEER_SECONDS)
    return alone, (seconds + node) / max(peer_seconds + peer_node, MIN_PEER_SECONDS)


def cheapest(runs: list[list[Cost]]) -> list[Cost]:
    """Return the lowest cost of each size."""
    return [min(each) for each in zip(*runs, strict=True)]


def cells(costs: list[Cost]) -> str:
    """Return the columns of the table for the costs of the three sizes."""
    columns = zip(*costs, ratios(*costs), strict=True)
    return "".join("{:8.2f}{:7.2f}{:7.2f}{:6.1f}".format(*each) for each in columns)


def run_row(title: str, sizes: list[Inputs]) -> bool:
    """Print a row and its peer, and return whether all of the row's ratios are within the limit."""
    peer_name, peer_line = PEERS.get(title, ("", ""))
    runs, peer_runs = [], []
    for _ in range(MAX_RUNS):
        runs.append([measure(LINES[title], inputs) for inputs in sizes])
        costs = cheapest(runs)
        is_linear = max(ratios(*costs)) <= MAX_RATIO
        if peer_line:
            peer_runs.append([measure(peer_line, inputs) for inputs in sizes])
        elif is_linear:
            break
    print(f"{title:26}{cells(costs)}{'' if is_linear else '  FAILED'}", flush=True)
    if peer := cheapest(peer_runs):
        alone, with_node = relative_time(costs, peer)
        print(f"  {peer_name:24}{cells(peer)}{alone:8.2f}{with_node:7.2f}", flush=True)
    return is_linear


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", metavar="WORD", help="run only rows with such a title")
    parser.add_argument("--keys", type=int, default=5000, help="the usual size (5000)")
    options = parser.parse_args()
    with ExitStack() as stack:
        sizes = [Inputs(stack, count) for count in (TINY_KEYS, options.keys, 10 * options.keys)]
        headings = (f"{each:>8}  usual    10x ratio" for each in ("CPU s", "MiB", "node s"))
        print(f"{'':26}{''.join(headings)}  ÷ peer  +node")
        results = [
            run_row(title, sizes)
            for title in LINES
            if not options.words or any(word in title for word in options.words)
        ]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
