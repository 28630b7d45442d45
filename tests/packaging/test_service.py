"""``install`` and ``uninstall`` against a real systemd."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from anchor.settings import VERSION
from tests.packaging.systemd_machine import Machine, why_unavailable
from tests.support.agent import discovery_page as page
from tests.support.packaging.built_file import PYTHON
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.programs.seaweedfs import WRITER
from tests.support.waiting import eventually

SKIP_REASON = why_unavailable()
if not shutil.which(PYTHON.name, path="/usr/local/bin:/usr/bin"):
    SKIP_REASON = f"needs {PYTHON.name} where services see it"
pytestmark = [
    pytest.mark.system,
    pytest.mark.long,
    pytest.mark.skipif(SKIP_REASON is not None, reason=str(SKIP_REASON)),
]

DATA = "/var/lib/anchor/data"
CACHE = "/var/cache/anchor"

OLD_UNIT = f"""\
[Service]
ExecStart=/usr/local/bin/anchor.pyz --id node1 --dir {DATA}
DynamicUser=yes
StateDirectory=anchor
CacheDirectory=anchor
[Install]
WantedBy=multi-user.target
"""

STOP_NEEDS_MOUNT = "[Service]\nExecStopPost=+mountpoint /mnt/my-nas"

# Every access fails, as on a network file system whose server is gone.
MOUNT_WITHOUT_SERVER = (
    "mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other nas /mnt/nas "
    "3<>/dev/fuse"
)


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory, pyz_cache: Path) -> Iterator[Machine]:
    """Boot systemd once, after the file under test has been built and unpacked."""
    with Machine(tmp_path_factory.mktemp("systemd")) as machine:
        machine.fill_cache(pyz_cache)
        yield machine


@pytest.fixture
def machine(booted: Machine, pyz_cache: Path, request: pytest.FixtureRequest) -> Iterator[Machine]:
    """The booted machine. The service, its user and its data are removed after each test."""
    if not request.node.get_closest_marker("extended"):  # those have the time to unpack the file
        booted.fill_cache(pyz_cache, CACHE)
    yield booted
    print(booted.run("journalctl", "--unit=anchor", "--output=cat").stdout)
    if booted.run("test", "-e", "/usr/local/bin/anchor.pyz").returncode == 0:
        run(booted, "anchor.pyz", "uninstall")
    if booted.run("id", "anchor").returncode == 0:  # it existed before, or it owns backups
        run(booted, "userdel", "anchor")
    run(booted, "rm", "-rf", "/var/lib/anchor", CACHE)


def run(machine: Machine, *command: str | Path) -> str:
    """Run a command in the machine, which must succeed, and return its output."""
    done = machine.run(*command)
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


def unit_value(machine: Machine, name: str) -> str:
    """Return a property of the service."""
    return run(machine, "systemctl", "show", "--value", f"--property={name}", "anchor").strip()


@pytest.mark.extended
def test_install_reconfigure_and_uninstall(machine: Machine, pyz: Path) -> None:
    """The data survives an uninstall, and the next installation uses it."""
    output = run(machine, pyz, "install", "--id", "node1")
    assert "started anchor.service" in output
    assert unit_value(machine, "ActiveState") == "active"
    run(machine, "anchor.pyz", "ready", "--wait=60")
    run(machine, "anchor.pyz", "put", "k", "kept")

    main = unit_value(machine, "MainPID")
    assert "nothing to do" in run(machine, "anchor.pyz", "install")
    assert unit_value(machine, "MainPID") == main
    output = run(machine, "anchor.pyz", "install", "--http-port=443")
    assert "http-port = 443\nrestarted anchor.service" in output
    endpoint = "--endpoints=localhost:443"
    run(machine, "anchor.pyz", "ready", "--wait=60", endpoint)
    assert run(machine, "anchor.pyz", "get", "k", endpoint) == "kept"
    rejected = machine.run("anchor.pyz", "install", "--dir=/srv/anchor")
    assert f"the service has data in {DATA}" in rejected.stderr
    rejected = machine.run("setpriv", "--reuid=65534", "anchor.pyz", "uninstall")
    assert (
        rejected.stderr
        == "anchor: uninstall: requires root: sudo /usr/local/bin/anchor.pyz uninstall\n"
    )

    warned = run(machine, "journalctl", "--unit=anchor", "--priority=warning", "--output=cat")
    everything = run(machine, "journalctl", "--unit=anchor", "--output=cat")
    assert "became leader" in everything
    assert "became leader" not in warned

    assert DATA in run(machine, "anchor.pyz", "uninstall")
    assert machine.run("systemctl", "cat", "anchor").returncode != 0
    assert machine.run("id", "anchor").returncode != 0
    assert run(machine, "stat", "--format=%U", DATA).strip() == "root"
    run(machine, pyz, "install", "--id", "node1")
    run(machine, "anchor.pyz", "ready", "--wait=60")
    assert run(machine, "anchor.pyz", "get", "k") == "kept"


@pytest.mark.extended
def test_the_service_returns_after_sighup_but_not_after_a_stop(machine: Machine, pyz: Path) -> None:
    run(machine, pyz, "install", "--id", "node1")
    run(machine, "kill", "-HUP", unit_value(machine, "MainPID"))
    eventually("it runs again", lambda: unit_value(machine, "NRestarts") == "1")
    run(machine, "anchor.pyz", "ready", "--wait=60")
    run(machine, "systemctl", "stop", "anchor")
    assert unit_value(machine, "SubState") == "dead"


def test_install_warns_of_a_downgrade_and_performs_it(machine: Machine, pyz: Path) -> None:
    """Only the version of the installed file is read, so a stub stands in for a newer one."""
    install = (pyz, "install", "--id=node1")
    stub = """if True:
        import zipfile
        with zipfile.ZipFile("/usr/local/bin/anchor.pyz", "w") as file:
            file.writestr("site-packages/anchor/settings.py", 'VERSION = "{}"')
    """
    for installed, warns in ("0.9.0", False), (VERSION, False), ("0.100.0", True):
        run(machine, PYTHON, "-c", stub.format(installed))
        done = machine.run(*install)
        assert done.returncode == 0, done.stderr
        assert (f"downgrades the node from {installed} to {VERSION}" in done.stderr) == warns
        run(machine, "cmp", pyz, "/usr/local/bin/anchor.pyz")


def installed_files(machine: Machine) -> str:
    """Return the checksums of all that ``install`` may write."""
    places = ("/etc/anchor", "/etc/systemd/system", "/usr/local/bin")
    find = ("find", *places, "-type", "f", "-path", "*anchor*", "-exec", "cksum", "{}", "+")
    return "\n".join(sorted(run(machine, *find).splitlines()))


@contextmanager
def runtime_unit(machine: Machine, name: str, text: str) -> Iterator[None]:
    """Add a unit or a drop-in file for the duration of the block."""
    path = Path("/run/systemd/system", name)
    run(machine, "mkdir", "-p", path.parent)
    run(machine, "sh", "-c", 'echo "$0" >"$1" && systemctl daemon-reload', text, path)
    try:
        yield
    finally:
        run(machine, "rm", "-r", path.parent if "/" in name else path)
        run(machine, "systemctl", "daemon-reload")


def test_a_failed_install_leaves_the_node_serving(machine: Machine, pyz: Path) -> None:
    run(machine, pyz, "install", "--id=node1")
    run(machine, "anchor.pyz", "put", "k", "kept", "--timeout=60")
    main, files = unit_value(machine, "MainPID"), installed_files(machine)
    run(machine, "systemd-run", "--unit=busy", "--socket-property=ListenStream=8099", "true")
    for flag, error in {
        "--id=node2": "belongs to node 'node1'",
        "--host=192.0.2.1 --insecure": "this machine has no such address",
        "--host=0.0.0.0 --advertise=host1": "or accept that with --insecure",
        "--history=604800": "must be a number with a unit",
        "--http-port=8099": "the port is in use",
    }.items():
        assert error in machine.run("anchor.pyz", "install", *flag.split()).stderr
        assert (unit_value(machine, "MainPID"), installed_files(machine)) == (main, files)

    newer = "/srv/newer/anchor.pyz"
    run(machine, "sh", "-c", f"install -D {pyz} {newer} && echo >>{newer}")
    hidden = "[Service]\nInaccessiblePaths=-/etc/anchor/secure"  # which no check foresees
    run(machine, "anchor.pyz", "secure", "new", "/srv/newer/tls", "--node=node1=localhost")
    upgrade = (newer, "install", "--secure=/srv/newer/tls/node1")
    with runtime_unit(machine, "anchor.service.d/a.conf", hidden):
        failed = machine.run(*upgrade)
    assert failed.returncode == 1
    assert "/etc/anchor/secure" in failed.stderr
    assert "the previous installation was put back, and runs again" in failed.stderr
    assert installed_files(machine) == files
    assert run(machine, "anchor.pyz", "get", "k") == "kept"

    # Only the new file starts, as if it had raised the format of the data.
    migrated = f"{hidden}\nExecStartPre=cmp {newer} /usr/local/bin/anchor.pyz"
    with runtime_unit(machine, "anchor.service.d/a.conf", migrated):
        assert "the new file runs with the previous settings" in machine.run(*upgrade).stderr
    assert run(machine, "anchor.pyz", "get", "k") == "kept"


@pytest.mark.extended
def test_a_change_is_kept_without_a_quorum(machine: Machine, pyz: Path) -> None:
    pair = ("--bootstrap-expect=2", "--peers=localhost:7001,localhost:7002")
    run(machine, pyz, "install", "--id=a", *pair)
    peer = ("anchor.pyz", "--id=b", "--dir=/var/lib/anchor/b", "--port=7002", "--http-port=8002")
    run(machine, "systemd-run", "--unit=d", "--uid=anchor", "-pCacheDirectory=anchor", *peer, *pair)
    run(machine, "anchor.pyz", "ready", "--wait=60")
    run(machine, "systemctl", "stop", "d")
    assert "restarted" in run(machine, "anchor.pyz", "install", "--log-level=debug")
    assert unit_value(machine, "StatusText").startswith("not ready")


def test_backups_need_their_mount_but_the_start_does_not(
    machine: Machine, pyz: Path, request: pytest.FixtureRequest
) -> None:
    run(machine, "sh", "-c", "mkdir /mnt/my-nas && echo nas /mnt/my-nas tmpfs rw >/etc/fstab")
    request.addfinalizer(lambda: machine.run("rm", "/etc/fstab"))
    install = (pyz, "install", "--id=node1", "--backup-to=/mnt/my-nas/backups")
    reason = "/mnt/my-nas is in /etc/fstab but is not mounted"
    assert reason in machine.run(*install).stderr
    assert run(machine, "ls", "/mnt/my-nas") == ""
    run(machine, "install", "-dm777", "/mnt/my-nas/backups")  # as anchor 0.6.0 left it
    run(machine, "mount", "/mnt/my-nas")
    assert "created /mnt/my-nas/backups" in run(machine, *install)
    eventually("there is a recent backup", lambda: run(machine, "ls", "/mnt/my-nas/backups"))

    mount = r"mnt-my\x2dnas.mount"
    with runtime_unit(machine, "anchor.service.d/a.conf", STOP_NEEDS_MOUNT):
        run(machine, "systemctl", "stop", "anchor", "anchor-mounts.target", mount)
        assert unit_value(machine, "Result") == "success"

    hanging = "[Unit]\nBefore=remote-fs.target\n[Service]\nType=oneshot\nExecStart=sleep 900"
    with runtime_unit(machine, "hanging.service", hanging):
        run(machine, "systemctl", "start", "--no-block", "hanging", "remote-fs.target")
        run(machine, "timeout", "60", "systemctl", "start", "anchor")
        run(machine, "systemctl", "is-active", "anchor-mounts.target")
        run(machine, "systemctl", "stop", "hanging")
    eventually(
        "doctor fails", lambda: "sudo mount -a" in machine.run("anchor.pyz", "doctor").stdout
    )
    run(machine, "rmdir", "/mnt/my-nas/backups")  # It is still empty.
    again = machine.run(*install)
    assert (again.returncode, reason in again.stderr) == (0, True)
    assert run(machine, "ls", "-A", "/mnt/my-nas") == ""


def test_the_backup_directory_is_created_where_root_has_no_privileges(
    machine: Machine, pyz: Path
) -> None:
    run(machine, pyz, "install", "--id=node1")
    run(machine, "install", "-d", "-m700", "-oanchor", "/srv/ours")
    run(machine, "install", "-d", "-m755", "-o4711", "/srv/theirs")
    squashed = ("setpriv", "--bounding-set=-dac_override", "anchor.pyz", "install")
    assert "on the file server" in machine.run(*squashed, "--backup-to=/srv/theirs/backups").stderr
    assert "created /srv/ours/backups" in run(machine, *squashed, "--backup-to=/srv/ours/backups")
    assert "nothing to do" in run(machine, *squashed)


def test_install_uses_the_groups_of_an_existing_account_and_of_the_unit(
    machine: Machine, pyz: Path
) -> None:
    run(machine, "useradd", "--system", "--no-user-group", "anchor")
    run(machine, pyz, "install", "--id=node1")
    run(machine, "install", "-d", "-m2770", "-gbin", "/srv/team", "/srv/team/backups")
    # A file server ignores the capability with which the command reads local files.
    install = ("setpriv", "--bounding-set=-dac_read_search", "anchor.pyz", "install")
    with runtime_unit(machine, "anchor.service.d/a.conf", "[Service]\nSupplementaryGroups=bin"):
        done = machine.run(*install, "--backup-to=/srv/team/backups")
    assert done.returncode == 0, done.stderr
    assert "cannot write" not in done.stderr


@pytest.mark.extended
def test_a_standalone_file_replaces_a_plain_one_and_needs_no_python(
    machine: Machine, plain: Path, standalone: Path
) -> None:
    def cache() -> str:
        return run(machine, "ls", CACHE)

    run(machine, PYTHON, plain, "install", "--id=node1")
    run(machine, "anchor.pyz", "put", "k", "kept", "--timeout=60")
    plain_cache = cache()
    pythons = run(machine, "find", "/usr/bin", "/usr/local/bin", "-name", "python3*").split()
    with ExitStack() as undo:
        for path in map(Path, pythons):
            run(machine, "mv", path, hidden := path.with_name(f"no-{path.name}"))
            undo.callback(run, machine, "mv", hidden, path)
        output = run(machine, standalone, "install")
        assert output.startswith("wrote /usr/local/bin/anchor.pyz\nrestarted")  # the same unit
        assert run(machine, "anchor.pyz", "get", "k") == "kept"
        assert len(cache().split()) == 2  # this build and its interpreter
    run(machine, plain, "install")
    assert run(machine, "anchor.pyz", "get", "k") == "kept"
    assert cache() == plain_cache


@pytest.mark.extended
def test_install_over_a_plain_file_warns_once_and_stops_naming_its_python(
    machine: Machine, plain: Path, standalone: Path
) -> None:
    python = "/opt/system-python/bin/python3.14"
    with ExitStack() as undo:
        run(machine, "mv", "/usr/bin/python3", "/usr/bin/no-python3")
        undo.callback(run, machine, "mv", "/usr/bin/no-python3", "/usr/bin/python3")
        for _ in range(2):
            done = machine.run(python, plain, "install", "--id=node1")
            assert (done.returncode, "OpenSSL" in done.stderr) == (0, False), done.stderr
    assert "/opt/system-python" in unit_value(machine, "ExecStart")
    for warns in True, False:
        done = machine.run(standalone, "install")
        assert (done.returncode, "OpenSSL" in done.stderr) == (0, warns), done.stderr
    assert "python" not in unit_value(machine, "ExecStart")


def test_install_gives_the_service_no_file_that_its_data_links_to(
    machine: Machine, pyz: Path, pyz_cache: Path
) -> None:
    install = (pyz, "install", "--id=node1", "--dir=/srv/linking")
    run(machine, *install)
    run(machine, "anchor.pyz", "uninstall")
    machine.fill_cache(pyz_cache, CACHE)
    run(machine, "sh", "-c", "touch /srv/private && ln -s /srv/private /srv/linking/link")
    assert "changed the owner of /srv/linking" in run(machine, *install)
    assert run(machine, "stat", "--format=%U", "/srv/private") == "root\n"


def test_credentials_for_s3_are_protected_and_reach_the_sandboxed_node(
    machine: Machine, pyz: Path
) -> None:
    """Nothing listens at the endpoint, so the node reports that after it has signed a request."""
    variables = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9000", **WRITER}
    install = (pyz, "install", "--id=node1", "--backup-to=s3://bucket/anchor")
    run(machine, "env", *(f"{name}={value}" for name, value in variables.items()), *install)
    assert run(machine, "stat", "--format=%U %a", "/etc/anchor/aws.env") == "root 600\n"
    holders = run(machine, "grep", "-rl", "writer-secret", "/etc/anchor", "/etc/systemd/system")
    assert holders == "/etc/anchor/aws.env\n"
    assert "python" not in unit_value(machine, "ExecStart")  # the file finds one, or has its own
    assert "nothing to do" in run(machine, "anchor.pyz", "install")
    reason = "s3://bucket/anchor: the server refuses connections (http://127.0.0.1:9000)"
    eventually("it is logged", lambda: reason in run(machine, "journalctl", "--unit=anchor"), 300)
    run(machine, "anchor.pyz", "uninstall")
    assert machine.run("test", "-e", "/etc/anchor").returncode != 0


@pytest.mark.skipif(not Path("/dev/fuse").exists(), reason=f"{UNSUPPORTED}the kernel has no FUSE")
@pytest.mark.extended
def test_the_service_starts_while_shared_storage_is_down_and_follows_remounts(
    machine: Machine, pyz: Path, request: pytest.FixtureRequest
) -> None:
    """A witness and the backups are on one mount. The peer runs without a sandbox."""

    def witness_is(state: str) -> bool:
        status = machine.run("curl", "--silent", "localhost:8001/status").stdout
        return bool(status) and json.loads(status)["witness"]["state"] == state

    def are_backups_current() -> bool:
        status = json.loads(run(machine, "curl", "--silent", "localhost:8001/status"))
        failures = status["backup"]["failure"], status["archive"]["failure"]
        return not any(failures) and status["archive"]["revision"] == status["revision"]

    run(machine, "install", "-d", "-m777", "/mnt/nas", "/srv/export/witness", "/srv/empty/witness")
    run(machine, "mount", "--bind", "/srv/export", "/mnt/nas")
    request.addfinalizer(lambda: machine.run("umount", "--lazy", "/mnt/nas"))
    run(machine, "mknod", "/dev/fuse", "c", "10", "229")
    pair = ("--bootstrap-expect=2", "--peers=localhost:7001,localhost:7002")
    shared = ("--witness=/mnt/nas/witness", "--backup-to=/mnt/nas/backups", "--backup-continuous")
    reminder = "If the cluster is new, install the other nodes too"
    assert reminder in run(machine, pyz, "install", "--id=a", *pair, *shared)
    peer = ("anchor.pyz", "--id=b", "--dir=/var/lib/anchor/b", "--port=7002", "--http-port=8002")
    run(machine, "systemd-run", "--unit=b", "--uid=anchor", "-pCacheDirectory=anchor", *peer, *pair)
    request.addfinalizer(lambda: machine.run("systemctl", "stop", "b"))
    eventually("the witness is added", lambda: witness_is("ok"), 120)
    assert reminder not in run(machine, "anchor.pyz", "install")

    run(machine, "sh", "-c", "umount --lazy /mnt/nas && mount --bind /srv/empty /mnt/nas")
    eventually("the node sees the other storage", lambda: witness_is("missing"), 60)

    run(machine, "sh", "-c", f"umount --lazy /mnt/nas && {MOUNT_WITHOUT_SERVER}")
    run(machine, "systemctl", "restart", "anchor")
    run(machine, "anchor.pyz", "ready", "--wait=60")
    run(machine, "anchor.pyz", "put", "k", "without the storage")
    eventually("the node reports the outage", lambda: witness_is("unreachable"), 60)
    assert machine.run("anchor.pyz", "install").stderr == (
        "anchor: install: /mnt/nas/witness: Transport endpoint is not connected; fix that and "
        "install again\n"
    )

    run(machine, "sh", "-c", "umount --lazy /mnt/nas && mount --bind /srv/export /mnt/nas")
    eventually("the node reads the record again", lambda: witness_is("ok"), 60)
    run(machine, "systemctl", "kill", "--signal=KILL", "b")
    run(machine, "anchor.pyz", "put", "k", "without the peer", "--timeout=60")
    eventually("backups resume", are_backups_current, 180)

    run(machine, "sh", "-c", f"umount --lazy /mnt/nas && {MOUNT_WITHOUT_SERVER}")
    assert "removed anchor.service" in run(machine, "anchor.pyz", "uninstall")


@pytest.mark.extended
def test_hosts_with_different_uids_share_the_witness_and_the_backups(
    machine: Machine, pyz: Path, request: pytest.FixtureRequest
) -> None:
    """The peer is another user without a sandbox. The paths and the umask are unusual."""
    run(machine, "groupadd", "shared")
    run(machine, "useradd", "--system", "--user-group", "--groups=shared", "anchor")
    request.addfinalizer(lambda: machine.run("sh", "-c", "pkill -9 -u anchor; userdel -f anchor"))
    run(machine, "install", "-d", "-m2770", "-o4711", "-gshared", "/srv/witness", "/srv/backups")
    run(machine, "install", "-d", "-o4711", "/srv/b")
    data = "/srv/it's $HOME %h/data"
    flags = (
        "--bootstrap-expect=2",
        "--peers=localhost:7001,localhost:7002",
        "--witness=/srv/witness",
    )
    flags += ("--backup-to=/srv/backups", "--backup-continuous")
    strictly = ("sh", "-c", 'umask 077 && exec "$@"', "sh", pyz)
    run(machine, *strictly, "install", "--id=a", f"--dir={data}", *flags)
    assert data in unit_value(machine, "RequiresMountsFor").replace("\\", "")
    peer = ("anchor.pyz", "--id=b", "--dir=/srv/b/data", "--port=7002", "--http-port=8002", *flags)
    as_peer = ("setpriv", "--reuid=4711", "--regid=4711", "--groups=shared", "env", "HOME=/srv/b")
    run(machine, "systemd-run", "--unit=c", *as_peer, *peer)
    request.addfinalizer(lambda: machine.run("systemctl", "stop", "c"))
    eventually(
        "both use the witness",
        lambda: not machine.run("anchor.pyz", "witness", "status").returncode,
        120,
    )

    def is_archived(port: int) -> bool:
        run(machine, pyz, "put", "k", "v", f"--endpoints=localhost:{port}", "--timeout=60")
        status = json.loads(run(machine, "curl", "--silent", f"localhost:{port}/status"))
        archive = status["archive"]
        is_usable = not (archive["waiting_for"] or archive["failure"])
        return is_usable and archive["revision"] > revision

    revision = 0
    eventually("the service archives", lambda: is_archived(8001), 120)
    run(machine, "systemctl", "stop", "c")
    run(machine, "anchor.pyz", "put", "k", "alone", "--timeout=60")  # the service writes the record
    run(machine, "systemd-run", "--unit=c", *as_peer, *peer)
    eventually(
        "both read it", lambda: not machine.run("anchor.pyz", "witness", "status").returncode, 120
    )
    revision = json.loads(run(machine, "curl", "--silent", "localhost:8001/status"))["revision"]
    assert unit_value(machine, "OOMPolicy") == "continue"

    owners = ("find", "/srv/backups", "-maxdepth", "1", "-name", "[!.]*", "-printf", "%U %p\n")
    before = set(run(machine, *owners).splitlines())
    run(machine, "anchor.pyz", "uninstall")
    assert before <= set(run(machine, *owners).splitlines())
    assert "4711 /srv/backups" in before
    eventually("the peer continues the archive", lambda: is_archived(8002), 120)


@pytest.mark.extended
def test_install_ignores_ports_held_by_its_own_starting_service(
    machine: Machine, pyz: Path
) -> None:
    """A starting service holds its ports, and so does one in a restart loop."""
    drop_in = "/run/systemd/system/anchor.service.d"
    run(machine, pyz, "install", "--id=node1")
    run(machine, "systemctl", "stop", "anchor")
    run(machine, "mkdir", drop_in)
    run(machine, "sh", "-c", f"printf '[Service]\\nExecStartPost=sleep 900\\n' >{drop_in}/a.conf")
    run(machine, "systemctl", "daemon-reload")
    run(machine, "systemctl", "start", "--no-block", "anchor")
    eventually("it has its ports", lambda: unit_value(machine, "SubState") == "start-post")
    run(machine, "rm", "-r", drop_in)
    assert "started anchor.service" in run(machine, "anchor.pyz", "install")
    assert unit_value(machine, "ActiveState") == "active"


@pytest.mark.extended
def test_the_watchdog_restarts_a_hung_node(machine: Machine, pyz: Path) -> None:
    """The parent process stays healthy meanwhile. Also checks that the keys are private."""
    run(machine, pyz, "secure", "new", "/srv/certificates", "--node=node1=localhost")
    run(machine, pyz, "install", "--id=node1", "--secure=/srv/certificates/node1")
    keys = run(machine, "find", "/etc/anchor/secure", "-perm", "600", "-user", "anchor")
    assert sorted(keys.split()) == [
        f"/etc/anchor/secure/{name}" for name in ("admin.hash", "node.crt", "node.key")
    ]
    main = unit_value(machine, "MainPID")
    run(machine, "anchor.pyz", "secure", "renew", "/srv/certificates")
    output = run(machine, "anchor.pyz", "install", "--secure=/srv/certificates/node1")
    assert output.startswith("copied the certificates to /etc/anchor/secure\n\n")
    assert unit_value(machine, "MainPID") == main  # reloaded without a restart

    run(machine, "mkdir", "/run/systemd/system/anchor.service.d")
    short_watchdog = (
        "printf '[Service]\\nWatchdogSec=3\\n' >/run/systemd/system/anchor.service.d/a.conf"
    )
    run(machine, "sh", "-c", short_watchdog)
    run(machine, "systemctl", "daemon-reload")
    run(machine, "systemctl", "restart", "anchor")
    main = unit_value(machine, "MainPID")
    (child,) = run(machine, "cat", f"/proc/{main}/task/{main}/children").split()
    run(machine, "kill", "-STOP", child)
    eventually("it runs again", lambda: unit_value(machine, "NRestarts") != "0")
    run(machine, "rm", "-r", "/run/systemd/system/anchor.service.d")
    run(machine, "systemctl", "daemon-reload")
    run(machine, "anchor.pyz", "ready", "--wait=60", "--config=/etc/anchor/anchor.toml")


@pytest.mark.extended
def test_install_checks_that_the_service_can_read_other_tls_files(
    machine: Machine, pyz: Path
) -> None:
    """They stay in place, so that the service sees their renewals."""
    run(machine, pyz, "secure", "new", "/srv/company", "--node=node1=localhost")
    for directory in ("/srv/server", "/root/server"):
        run(machine, "install", "-Dt", directory, "-m600", "/srv/company/node1/node.key")
    run(machine, "install", "-m644", "/srv/company/node1/node.crt", "/srv/server")
    install = (pyz, "install", "--id=node1", "--secure=/srv/company/node1")
    install += ("--cert-file=/srv/server/node.crt", "--client-cert-auth")
    rejected = machine.run(*install, "--key-file=/root/server/node.key")
    assert "/root/server/node.key: the service cannot access this path" in rejected.stderr
    rejected = machine.run(*install, "--key-file=/srv/server/node.key")
    assert "/srv/server/node.key: the user anchor cannot read this file" in rejected.stderr
    run(machine, "chgrp", "anchor", "/srv/server/node.key")
    run(machine, "chmod", "g+r", "/srv/server/node.key")
    run(machine, *install, "--key-file=/srv/server/node.key")
    run(machine, "anchor.pyz", "ready", "--wait=60", "--config=/etc/anchor/anchor.toml")


@pytest.mark.extended
@pytest.mark.parametrize("flags", ["--host=127.0.0.2", "--host=0.0.0.0 --advertise=127.0.0.2"])
def test_a_secure_node_is_found_and_gets_new_certificates_without_a_restart(
    machine: Machine, pyz: Path, flags: str
) -> None:
    """The certificates come from another machine, so this one has no default credentials."""
    run(machine, "rm", "-rf", "/srv/pki", "/root/.machine-config")
    secure = ("env", "XDG_CONFIG_HOME=/srv/elsewhere", pyz, "secure")
    run(machine, *secure, "new", "/srv/pki", "--node=node1=127.0.0.2")
    run(machine, pyz, "install", "--id=node1", "--secure=/srv/pki/node1", *flags.split())
    run(machine, "anchor.pyz", "ready", "--wait=60", "--config=/etc/anchor/anchor.toml")
    assert "needs a token, and none was given" in machine.run("anchor.pyz", "doctor").stderr
    assert "--token-file" in machine.run("anchor.pyz", "status").stdout
    doctor = ("anchor.pyz", "doctor", "--token-file=/srv/pki/admin.token")
    assert "all ports require TLS" in machine.run(*doctor).stdout

    main = unit_value(machine, "MainPID")
    assert "/usr/local/bin/anchor.pyz install --secure DIR" in run(
        machine, *secure, "renew", "/srv/pki"
    )
    run(machine, *secure, "add", "/srv/pki", "--node=node1=127.0.0.3")
    run(machine, "anchor.pyz", "install", "--secure=/srv/pki/node1")
    curl = ("curl", "--cacert", "/srv/pki/ca.crt", "--connect-to", "::127.0.0.2:")
    eventually(
        "the node has the new name",
        lambda: machine.run(*curl, "https://127.0.0.3:8001/livez").returncode == 0,
    )
    assert unit_value(machine, "MainPID") == main

    assert "accepts it at once" in run(
        machine, "anchor.pyz", "secure", "admin", "/etc/anchor/secure"
    )
    assert "all ports require TLS" in machine.run("anchor.pyz", "doctor").stdout
    run(machine, "rm", "-r", "/root/.machine-config")

    run(machine, "systemctl", "stop", "anchor")
    assert "sudo systemctl status anchor" in machine.run(*doctor).stdout


@pytest.mark.extended
def test_install_migrates_a_dynamic_user_service(machine: Machine, pyz: Path) -> None:
    """The earlier example unit used DynamicUser, for which systemd stores data elsewhere."""
    run(machine, "install", pyz, "/usr/local/bin/anchor.pyz")
    write = 'printf "$0" >/etc/systemd/system/anchor.service'
    run(machine, "sh", "-c", write, OLD_UNIT)
    run(machine, "systemctl", "enable", "--now", "anchor")
    run(machine, "anchor.pyz", "ready", "--wait=60")
    run(machine, "anchor.pyz", "put", "k", "kept")
    run(machine, "anchor.pyz", "install", "--id=node1")
    run(machine, "anchor.pyz", "ready", "--wait=60")
    assert run(machine, "anchor.pyz", "get", "k") == "kept"
    assert run(machine, "stat", "--format=%U %F", "/var/lib/anchor").strip() == "anchor directory"

    run(machine, "anchor.pyz", "install", "--replace", "--peers=localhost:1")
    environment = run(machine, "cat", f"/proc/{unit_value(machine, 'MainPID')}/environ")
    assert "\0ANCHOR_REPLACE=yes\0" in environment
    assert "ANCHOR_REPLACE" not in run(machine, "systemctl", "show-environment")
    run(machine, "sh", "-c", "echo ANCHOR_REPLACE=yes >/run/anchor-replace.env")  # as after a kill
    run(machine, "systemctl", "restart", "anchor")
    assert "ANCHOR_REPLACE" not in run(
        machine, "cat", f"/proc/{unit_value(machine, 'MainPID')}/environ"
    )


@pytest.mark.parametrize("is_drained", [True, False], ids=["as in the manual", "without KillMode"])
@pytest.mark.extended
def test_a_registered_service_is_drained(machine: Machine, pyz: Path, *, is_drained: bool) -> None:
    changes = {
        "host1:8001,host2:8001,host3:8001": "localhost:8001",
        "10.0.0.7": "127.0.0.1",
        "-- /opt/web/server": f"--drain 1h -- {PYTHON} -m http.server -b 127.0.0.1 8080",
    }
    unit = page.service_unit(changes | ({} if is_drained else {"KillMode=mixed": ""}))
    run(machine, pyz, "install", "--id", "node1")
    run(machine, "anchor.pyz", "ready", "--wait=60")
    run(machine, "sh", "-c", 'echo "$0" >/etc/systemd/system/web.service', unit)
    run(machine, "systemctl", "daemon-reload")
    run(machine, "systemctl", "start", "web")

    def is_listed() -> bool:
        return "127.0.0.1:8080" in run(machine, "anchor.pyz", "services")

    eventually("the instance is registered", is_listed)
    run(machine, "systemctl", "stop", "--no-block", "web")
    eventually("the instance has left", lambda: not is_listed())
    connect = machine.run("bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/8080")
    machine.run("systemctl", "kill", "--signal=KILL", "web")
    run(machine, "systemctl", "stop", "web")
    assert (connect.returncode == 0) == is_drained
