"""Claims a data directory: its lock, its owner and its file permissions."""

from __future__ import annotations

import fcntl
import os
import pwd
import secrets
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.settings import LOCK_FILE
from anchor.storage.errors import ForeignDirectoryError, LockedError, NoLocksError

if TYPE_CHECKING:
    from collections.abc import Iterable


class DirectoryLock:
    """An advisory lock on a permanent file. The kernel releases it when the process exits.

    A network volume needs a heartbeat in addition: see below.
    """

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.read(self._file, 128).decode("ascii", "replace").strip()
            os.close(self._file)
            raise LockedError(
                f"{path.parent}: is in use by process {holder or 'unknown'}; "
                "stop that one, or choose another directory"
            ) from None
        except OSError as error:
            os.close(self._file)
            raise NoLocksError(path.parent, str(error.strerror)) from None
        os.ftruncate(self._file, 0)
        # Include the host name, because a PID from another container is ambiguous.
        os.pwrite(self._file, f"{os.getpid()} on {os.uname().nodename}\n".encode(), 0)
        self.heartbeat: VolumeHeartbeat | None = None
        if is_on_network(path.parent):
            try:
                self.heartbeat = VolumeHeartbeat(path.parent)
            except BaseException:
                os.close(self._file)
                raise

    def release(self) -> None:
        """Release the lock."""
        if self.heartbeat is not None:
            self.heartbeat.release()
        os.close(self._file)


# --------------------------------------------------------------------- network volume
# Keeps nodes on other hosts out of a data directory on a network volume.
#
# ``flock`` excludes processes on the same host. Whether it works across hosts depends on the mount
# options (not with ``nolock`` on NFS or ``nobrl`` on SMB), and it fails silently. Two pods that
# share a volume by mistake would both open the databases and destroy them.
#
# On such file systems, the holder of the directory also writes a heartbeat to a file every second:
#
# 1. A starting node that finds another name in the file watches it for five seconds. If the file
#    changes, the directory is in use; if not, that process is dead. A clean shutdown empties the
#    file, so that the next start does not wait.
# 2. The node then writes its own name, and checks shortly afterwards that it is still there. Of two
#    nodes that start together, the later writer wins.
# 3. The holder checks for its name before each heartbeat, and before a log write after a pause. If
#    another node took over while it was paused, it stops writing.
#
# Every read reopens the file, so that the file system client cannot answer from its cache.

HOLDER_FILE = "holder"

HEARTBEAT_SECONDS = 1.0
LATE_SECONDS = 2.5  # after this long without a heartbeat, another node may soon take over
WATCH_SECONDS = 5.0
POLL_SECONDS = 0.2
_HEARTBEAT_BYTES = 128  # a host name has at most 64

_NETWORK_FILE_SYSTEMS = frozenset(
    {"9p", "afs", "beegfs", "ceph", "cifs", "gfs2", "glusterfs", "gpfs", "lustre", "nfs", "nfs4",
     "ocfs2", "smb3", "smbfs", "virtiofs"}
)  # fmt: skip


def is_on_network(directory: Path) -> bool:
    """Return whether the directory is on a file system that other hosts may share."""
    try:
        mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
    except OSError:
        return False  # not Linux, which is supported only for development
    kinds = file_systems_of(directory.stat().st_dev, mounts)
    return any(kind in _NETWORK_FILE_SYSTEMS or kind.startswith("fuse.") for kind in kinds)


def file_systems_of(device: int, mounts: str) -> set[str]:
    """Return the file system types of a device, according to ``mountinfo`` (proc(5))."""
    device_id = f"{os.major(device)}:{os.minor(device)}"
    fields = [line.split(" ") for line in mounts.splitlines()]
    return {mount[mount.index("-") + 1] for mount in fields if mount[2] == device_id}


class VolumeHeartbeat:
    """Writes heartbeats to the directory until released. The constructor blocks."""

    def __init__(self, directory: Path) -> None:
        """Raises LockedError if another node holds the directory."""
        from gevent.monkey import get_original  # noqa: PLC0415 - rarely needed

        from anchor.event_loop import permanent  # noqa: PLC0415 - imports gevent too

        self._path = directory / HOLDER_FILE
        self._name = f"{secrets.token_hex(8)} {os.uname().nodename}"
        self._heartbeats = 0
        self._is_lost = False
        self._watch()
        self._write()
        time.sleep(2 * POLL_SECONDS)
        if not self._beat():
            raise self._in_use_error()
        allocate_lock = get_original("_thread", "allocate_lock")
        self._stop, self._stopped = allocate_lock(), allocate_lock()
        self._stop.acquire()
        self._stopped.acquire()
        # Use a native thread, because opening a large database outlasts the other nodes' wait.
        permanent.start_thread(self._run)

    def check(self) -> None:
        """Raise LockedError if another node has taken over. Cheap, except after a pause."""
        is_late = time.monotonic() - self._written_at > LATE_SECONDS
        if self._is_lost or (is_late and not self._beat()):
            raise self._in_use_error()

    def release(self) -> None:
        """Stop the heartbeats and empty the file, so that the next node need not wait."""
        self._stop.release()
        self._stopped.acquire(timeout=HEARTBEAT_SECONDS)  # a hung volume must not block shutdown

    def _watch(self) -> None:
        """Return once no other node is writing heartbeats. Raises LockedError if one is."""
        previous = self._read()
        deadline = time.monotonic() + WATCH_SECONDS
        while previous and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            if (now := self._read()) and now != previous:
                raise self._in_use_error()
            previous = now

    def _run(self) -> None:
        while not self._stop.acquire(timeout=HEARTBEAT_SECONDS):
            with suppress(OSError):  # the next log write detects it
                self._beat()
        with suppress(OSError):
            if self._is_ours():
                os.truncate(self._path, 0)
        self._stopped.release()

    def _beat(self) -> bool:
        """Write a heartbeat if the file is still ours; return whether it is."""
        if self._is_ours():
            self._write()
        else:
            self._is_lost = True
        return not self._is_lost

    def _is_ours(self) -> bool:
        return self._read().startswith(self._name)

    def _read(self) -> str:
        try:
            return self._path.read_text(errors="replace")
        except FileNotFoundError:
            return ""

    def _write(self) -> None:
        """Overwrite the file in a single write, so that readers never see part of a heartbeat."""
        self._heartbeats += 1
        heartbeat = f"{self._name} {self._heartbeats}".ljust(_HEARTBEAT_BYTES).encode()
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.pwrite(file, heartbeat, 0)
        finally:
            os.close(file)  # closing flushes it to the server
        self._written_at = time.monotonic()

    def _in_use_error(self) -> LockedError:
        host = (self._read().split() or ["", "another host"])[1]
        return LockedError(
            f"{self._path.parent}: is in use by a node on {host}, and two would destroy it; "
            "stop one of them, and give each a volume of its own"
        )


# --------------------------------------------------------------------- ownership
# The owner and file permissions of a data directory.

# Entries that file systems create at their root: ext4, NFS servers with snapshots, and macOS.
FILE_SYSTEM_ENTRIES = frozenset(
    {"lost+found", ".snapshot", ".zfs", ".fseventsd", ".Spotlight-V100", ".Trashes"}
)
_OTHERS = 0o007


def make_private(directory: Path, children: Iterable[str]) -> str | None:
    """Restrict the directory and the named children to their owner.

    Returns a warning if other users still have access. The directory may belong to root and be
    group-writable (a Kubernetes volume with ``fsGroup``), or to a previous user, and some file
    systems have fixed permissions. The node works in all these cases, and its umask keeps new files
    private.
    """
    _restrict(directory)
    for path in (directory / child for child in children):
        for entry in (path, *path.rglob("*")):
            if not entry.is_symlink():
                _restrict(entry)
    status = directory.stat()
    if not status.st_mode & _OTHERS:
        return None
    return (
        f"{directory}: other users have access, and this user cannot revoke it: "
        f"run chmod o= as {user_name(status.st_uid)}, or change the mount options"
    )


def _restrict(path: Path) -> None:
    with suppress(OSError):
        path.chmod(0o700 if path.is_dir() else 0o600)


def check_owner(directory: Path) -> None:
    """Raise ForeignDirectoryError if root would create files in another user's directory.

    The node runs as that user and could then no longer start. The lock file identifies the user,
    because the directory itself may belong to root.
    """
    lock = directory / LOCK_FILE
    owner = (lock if lock.exists() else directory).stat().st_uid
    if os.geteuid() == 0 and owner != 0:
        raise ForeignDirectoryError(
            f"{directory}: belongs to user {user_name(owner)}, and you are root; "
            "do this as that user"
        )


def warn_root(directory: Path) -> str | None:
    """Return a warning if root is using another user's directory and will own new files."""
    owner = (directory / LOCK_FILE).stat().st_uid
    if os.geteuid() != 0 or owner == 0:
        return None
    name = user_name(owner)
    return (
        f"{directory}: belongs to user {name}, but the node runs as root: before {name} can start "
        f"a node here again, run chown -R {name}"
    )


def permission_denied_message(path: Path, directory: Path) -> str:
    """Return an error message for a denied file access, with the owner and the fix."""
    existing = next(
        (candidate for candidate in (path, *path.parents) if os.path.lexists(candidate)), directory
    )
    owner, user = user_name(existing.lstat().st_uid), user_name(os.geteuid())
    if owner == user:
        return f"{path}: permission denied; let its owner {owner} read and write it (chmod u+rwX)"
    return (
        f"{path}: permission denied: it belongs to user {owner}, and this is {user}; give all of "
        f"{directory} to {user} (chown -R), or do this as {owner}"
    )


def user_name(uid: int) -> str:
    """Return the user's name, or the numeric id if there is none."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
