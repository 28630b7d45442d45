"""The built file on a host that cleans its cache, changes its Python, or lacks space."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.packaging.interpreters import TOO_NEW, find_python
from tests.support.backup.location_keys import new_identity
from tests.support.packaging import smoke
from tests.support.packaging.built_file import PATH, PYTHON, copy_cache
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

SECONDS = 120
with_both_files = pytest.mark.parametrize("host", ["plain", "standalone"], indirect=True)


class Host:
    """A directory with its own anchor.pyz, cache and link ``python3``."""

    def __init__(self, directory: Path, pyz: Path, cleanup: ExitStack) -> None:
        self.directory, self._cleanup = directory, cleanup
        self.pyz, self.cache = Path(shutil.copy(pyz, directory / "anchor.pyz")), directory / "cache"
        self.python = directory / "python3"
        self.python.symlink_to(PYTHON)
        self.peer_port, self.port = free_ports(2)
        self.command = ["env", f"SHIV_ROOT={self.cache}", f"ANCHOR_ENDPOINTS=127.0.0.1:{self.port}"]
        self.command += [f"PATH={PATH}", str(self.python), str(self.pyz)]

    def run(self, *arguments: str) -> str:
        result = subprocess.run(
            [*self.command, *arguments], capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, result.stderr
        return result.stdout

    def start(self, name: str, *arguments: str) -> smoke.Program:
        return smoke.start([*self.command, *arguments], self.directory, name, self._cleanup)

    def start_node(self, *flags: str) -> smoke.Program:
        ports = f"--port={self.peer_port}", f"--http-port={self.port}"
        node = self.start("node", "--id=n", f"--dir={self.directory}/data", *ports, *flags)
        eventually("the node accepts writes", self.accepts_writes, SECONDS)
        return node

    def accepts_writes(self) -> bool:
        with suppress(OSError):
            return smoke.try_put(self.port, "key", b"value")
        return False

    def point_python_at(self, python: Path) -> None:
        self.python.unlink()
        self.python.symlink_to(python)

    def delete_cache(self) -> None:
        """Delete the cache in one step, because an import restores a missing file."""
        shutil.rmtree(self.cache.rename(self.directory / "deleted"), ignore_errors=True)

    def files(self) -> dict[Path, int]:
        """Return the checksums of the unpacked files."""
        paths = filter(Path.is_file, self.cache.glob("*/site-packages/**/*"))
        return {path: zlib.crc32(path.read_bytes()) for path in paths}


@pytest.fixture
def host(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Host]:
    """A host on which the file is already unpacked."""
    kind = getattr(request, "param", "plain")
    pyz = request.getfixturevalue(kind)
    copy_cache(request.getfixturevalue(f"{kind}_cache"), tmp_path / "cache")
    with ExitStack() as cleanup:
        cleanup.callback(lambda: print(smoke.logs(tmp_path)))
        yield Host(tmp_path, pyz, cleanup)
    shutil.rmtree(tmp_path / "cache", ignore_errors=True)


@contextmanager
def small_disk(directory: Path, options: str) -> Iterator[Path]:
    directory.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", f"{options},mode=700", "none", str(directory)]
    if subprocess.run(command, capture_output=True, check=False).returncode != 0:
        pytest.skip(f"{UNSUPPORTED}mounting a file system")
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", str(directory)], check=True)


def wait_for_more(log: Path, text: str, count: int = 1) -> None:
    """Wait until a log has the text ``count`` more times."""
    wanted = log.read_text().count(text) + count
    eventually(f"{log.name} has {text!r}", lambda: log.read_text().count(text) >= wanted, SECONDS)


def start_with_backups(host: Host) -> smoke.Program:
    recipient = new_identity(host.directory / "age.key")
    (backups := host.directory / "backups").mkdir()
    flags = f"--backup-to={backups}", f"--backup-recipient={recipient}", "--backup-every=1s"
    return host.start_node(*flags)


def children(pid: int) -> list[int]:
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def wait_for_backups(host: Host, node: smoke.Program) -> None:
    """Wait for two backups, because the first may have started earlier."""
    (main,) = children(node.process.pid)
    wanted = node.log.read_text().count("backed up") + 2

    def is_done() -> bool:
        assert host.accepts_writes()
        for worker in children(main):  # at its own priority, it is slow on a busy machine
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, worker, 0)
                Path(f"/proc/{worker}/autogroup").write_text("0")
        return node.log.read_text().count("backed up") >= wanted

    eventually("there are two more backups", is_done, SECONDS)


@with_both_files
def test_a_node_on_an_empty_cache_gets_its_small_supervisor(host: Host) -> None:
    """The supervisor is a script, so its source has to be unpacked."""
    shutil.rmtree(host.cache)
    node = host.start_node()
    (script,) = host.cache.rglob("*.py")
    assert os.fsencode(script) in Path(f"/proc/{node.process.pid}/cmdline").read_bytes()


@with_both_files
def test_programs_outlast_their_cache_their_file_and_their_python(host: Host) -> None:
    other = find_python(TOO_NEW)
    node = start_with_backups(host)
    cron = host.start("cron", "cron", "job", "@every 1s", "--", "echo", "has run")
    wait_for_more(cron.log, "has run")
    host.delete_cache()
    host.pyz.write_bytes(b"overwritten in place, as by cp")
    host.point_python_at(other)

    for path in ("/metrics", "/doctor", "/ui/", "/openapi.json", "/snapshot"):
        assert smoke.request(host.port, "GET", path)[0] == 200, path
    status, body = smoke.request(host.port, "POST", "/v3/maintenance/snapshot", b"{}")
    assert (status, b'"blob"' in body) == (200, True)
    wait_for_more(cron.log, "has run", 2)
    cron.process.terminate()  # It would slow down the backups.
    wait_for_backups(host, node)
    assert not re.search("Traceback|No module|No such file", node.log.read_text())

    os.kill(*children(node.process.pid), signal.SIGKILL)  # only now does the supervisor import
    assert node.process.wait(SECONDS) == 1
    assert re.search('"critical".*terminated by SIGKILL', node.log.read_text())


def test_programs_start_if_the_cache_goes_right_after_its_check(
    host: Host, plain_cache: Path
) -> None:
    hook = f"""if True:
        import runpy, shutil, sys
        def clean(event, arguments):
            if event == "import" and arguments[0] == "anchor" and "anchor" not in sys.modules:
                shutil.rmtree({str(host.cache)!r})
        sys.addaudithook(clean)
        runpy.run_path(sys.argv.pop(1), run_name="__main__")
    """
    host.command[-1:-1] = "-c", hook
    host.start_node()
    assert not host.cache.exists()
    assert smoke.request(host.port, "GET", "/ui/")[0] == 200
    copy_cache(plain_cache, host.cache)
    assert host.run("lock", "job", "--", "echo", "has run") == "has run\n"
    assert not host.cache.exists()


def test_children_run_on_the_successor_of_a_removed_python(host: Host) -> None:
    removed = host.directory / "old" / "bin" / PYTHON.name
    removed.parent.mkdir(parents=True)
    shutil.copy(PYTHON, removed)
    (host.directory / "old" / "lib").symlink_to(Path(sys.base_prefix, "lib"))
    host.point_python_at(removed)
    node = start_with_backups(host)
    host.point_python_at(PYTHON)
    shutil.rmtree(host.directory / "old")
    wait_for_backups(host, node)


@with_both_files
def test_commands_repair_every_kind_of_damage(host: Host) -> None:
    host.start_node()
    intact = host.files()
    (packages,) = host.cache.glob("*/site-packages")
    shutil.rmtree(packages / "prometheus_client")
    os.truncate(next(packages.glob("pyrage/*.so")), 100)
    host.run("--version")
    assert host.files() == intact

    for damaged in (
        *packages.glob("anchor/cli/__pycache__/run.*"),
        *packages.glob("rocksdict/*.so"),
    ):
        before = damaged.stat()
        damaged.unlink()  # The node has it mapped.
        damaged.write_bytes(bytes(before.st_size))
        os.utime(damaged, ns=(before.st_atime_ns, before.st_mtime_ns))
    host.run("snapshot", "save", backup := f"{host.directory}/backup")
    host.run("snapshot", "restore", backup, "--id=n", f"--dir={host.directory}/restored")
    assert host.files() == intact


@with_both_files
def test_a_node_that_waits_for_space_restarts_after_the_host_has_changed(host: Host) -> None:
    other = find_python(TOO_NEW)
    with small_disk(host.directory / "data", "size=100m") as disk:
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, (100 << 20) - 16384)
        ports = f"--port={host.peer_port}", f"--http-port={host.port}"
        node = host.start("node", "--id=n", f"--dir={disk}/n", *ports)
        eventually("the node waits", lambda: "before restarting" in node.log.read_text(), SECONDS)
        host.delete_cache()
        host.point_python_at(other)
        moved = host.pyz.rename(host.directory / "moved")
        (disk / "filler").unlink()
        eventually("it says why", lambda: "cannot restart yet" in node.log.read_text(), SECONDS)
        moved.rename(host.pyz)
        eventually("the node has restarted", host.accepts_writes, SECONDS)


@pytest.mark.parametrize("kind", ["plain", "standalone"])
@pytest.mark.parametrize("options", ["size=60m", "size=300m,nr_inodes=100"])
def test_a_start_without_space_cleans_up_and_gives_advice(
    kind: str, options: str, request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    file = shutil.copy(request.getfixturevalue(kind), tmp_path)
    (cache := tmp_path / "cache").mkdir()
    # The file would turn to the temporary directories next, so they are read-only here.
    script = f"""
        mount -o rbind,ro /tmp /tmp && mount -o rbind,ro /var/tmp /var/tmp &&
            mount -t tmpfs -o {options},mode=700 none {cache} || exit
        env -i SHIV_ROOT={cache} {PYTHON} {file} --version
        echo $?
        find {cache} -mindepth 1 -not -name '*.lock'
    """
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        pytest.skip(f"{UNSUPPORTED}mounting a file system")
    assert result.stdout == "1\n"
    assert re.fullmatch(r".*cache \(.*space.*free some space, or set SHIV_ROOT.*\n", result.stderr)
    assert ("free inodes" in result.stderr) == ("nr_inodes" in options)
