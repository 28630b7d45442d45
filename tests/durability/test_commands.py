"""What a subcommand or the Python client writes is durable once it has finished."""

import subprocess
import sys

import pytest

from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS
from anchor.client import Client
from anchor.client.encryption import encrypt
from tests.durability.tracing import Trace
from tests.support.backup.location_keys import new_identity
from tests.support.cli.processes import COMMAND, environment
from tests.support.cluster.processes import running_cluster
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

TRACED = {
    "doctor", "exec", "export", "install", "keygen", "recover", "reencrypt", "secure", "snapshot",
    "sync",
}  # fmt: skip
# These write only to the cluster, to their standard output, or to temporary files and logs.
# `uninstall` only deletes, and can be repeated.
KEEP_NO_FILE = {
    "backup", "bench", "compact", "completion", "copy", "cron", "dashboard", "decrypt", "del",
    "diff", "du", "edit", "elect", "encrypt", "example", "get", "import", "issuer", "jobs",
    "leader", "lock", "locks", "log", "ls", "member", "members", "put", "ready", "register",
    "revert", "rollout", "services", "slow", "status", "token", "top", "txn", "undo", "uninstall",
    "user", "watch", "witness",
}  # fmt: skip


def test_each_subcommand_is_traced_here_or_keeps_no_file():
    assert {name.split()[0] for name in ALL_SUBCOMMANDS} == TRACED | KEEP_NO_FILE


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    return tmp_path_factory.mktemp("archive")


@pytest.fixture(scope="module")
def node(tmp_path_factory, archive):
    flags = f"--backup-to={archive}", "--backup-continuous"
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1, *flags) as cluster:
        with Client(cluster.nodes[0].url, timeout=READY_SECONDS) as client:
            client.put("app/name", "shop")
            client.put("app/db/host", "db1")
            client.put("large", "v" * 100_000)  # for a blob file
        yield cluster.nodes[0]


@pytest.fixture
def root(tmp_path):
    (path := tmp_path.resolve() / "disk").mkdir()
    return path


@pytest.fixture
def check(root, tmp_path):
    """Traces a program, which must write below ``root`` and follow the disk's rules."""

    def traced(*command, may_fail=False):
        trace = Trace(root, tmp_path / "trace")
        done = subprocess.run(
            [*trace.command_prefix, *command], env=environment(XDG_CONFIG_HOME=f"{root}/config"),
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=READY_SECONDS,
            check=False,
        )  # fmt: skip
        assert may_fail or done.returncode == 0, done.stdout + done.stderr
        disk = trace.disk()
        disk.finish()
        assert disk.changed
        assert disk.paths == set(root.rglob("*")), "the model has missed a system call"
        assert sorted(disk.violations) == []

    return traced


@pytest.fixture
def connection(node):
    return f"--endpoints={node.url}", "--timeout=4m"


def test_keygen_in_a_new_directory_of_a_repository(check, root):
    (root / ".git").mkdir()
    (root / ".git/HEAD").touch()
    after_mkdir = "sh", "-c", 'mkdir "$0" && exec "$@"', root / "keys"
    check(*after_mkdir, *COMMAND, "keygen", root / "keys/my.key")
    assert (root / ".git/info/exclude").exists()


def test_secure(check, root):
    directory = root / "new/parent/secure"
    check(*COMMAND, "secure", "new", directory, "--node=n1=localhost")
    check(*COMMAND, "secure", "add", directory, "--node=n2=localhost")
    check(*COMMAND, "secure", "renew", directory)
    check(*COMMAND, "secure", "admin", directory)
    for step in 1, 2, 3:
        check(*COMMAND, "secure", "rotate", directory, f"--step={step}")


def test_reencrypt_of_a_file(check, root, tmp_path):
    old, new = new_identity(tmp_path / "old"), new_identity(tmp_path / "new")
    (file := root / "password").write_bytes(encrypt(b"secret", [old]))
    keys = f"--identity={tmp_path}/old", f"--recipient={new}"
    check(*COMMAND, "reencrypt", f"--file={file}", *keys)


def test_export_over_a_file(check, connection, root):
    (root / "all.jsonl").touch()
    check(*COMMAND, "export", root / "all.jsonl", *connection)


def test_export_to_a_directory(check, connection, root):
    check(*COMMAND, "export", root / "tree", "--format=dir", "--prefix=app/", *connection)


def test_the_bundle_of_doctor(check, connection, root):
    check(*COMMAND, "doctor", f"--bundle={root}/bundle.tar.gz", *connection, may_fail=True)


def test_sync_with_a_reload(check, connection, root):
    (root / "app.json").write_text("{}")
    check(*COMMAND, "sync", "app/", f"--to={root}/app.json", "--once", *connection, "--", "true")


def test_the_cache_of_exec_and_its_revision(check, connection, root):
    flags = f"--cache={root}/cache", "--consistency=stale"
    check(*COMMAND, "exec", "app/", *flags, *connection, "--", "true")


CACHING_PROGRAM = """
import sys
from anchor.client import Client

with Client(sys.argv[1], timeout=240) as client, client.config("app/", cache=sys.argv[2]):
    pass
"""


def test_the_cache_of_the_python_client(check, node, root):
    check(sys.executable, "-c", CACHING_PROGRAM, node.url, root / "cache")


def restore_arguments(source, directory):
    port, http_port = free_ports(2)
    flags = "--id=n1", f"--port={port}", f"--http-port={http_port}", f"--dir={directory}"
    return "snapshot", "restore", str(source), *flags


def test_snapshot_save_and_restore_and_then_recover(check, connection, root):
    check(*COMMAND, "snapshot", "save", root / "all.backup", *connection)
    directory = root / "new/parent/data"
    check(*COMMAND, *restore_arguments(root / "all.backup", directory))
    check(*COMMAND, "recover", f"--dir={directory}", "--members=n1=127.0.0.1:1", "--yes")


def test_snapshot_restore_of_an_archive(check, node, archive, root):
    def is_archived():
        status = node.status()
        archived = status["archive"]
        return archived["revision"] == status["revision"] and not archived["waiting_for"]

    eventually("the archive has the last write", is_archived)
    check(*COMMAND, *restore_arguments(archive, root / "data"))


# `install` itself would change this machine, and writes all its files in this way.
INSTALLING_PROGRAM = """
import pathlib, shutil, sys
from anchor.cli.commands.installation.file_changes import FileChanges

shutil.chown = lambda *_: None  # needs root
root, files = pathlib.Path(sys.argv[1]), FileChanges()
for name in ("unit", "etc/anchor/settings"):
    files.write(root / name, b"new", 0o644)
getattr(files, sys.argv[2])()
"""


@pytest.mark.parametrize("ending", ["close", "undo"])
def test_the_files_of_install(check, root, ending):
    (root / "unit").write_text("old")
    check(sys.executable, "-c", INSTALLING_PROGRAM, root, ending)
