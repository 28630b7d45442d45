"""Lets root act as another user, on Linux.

Writing as root and changing the owner afterwards is not enough: NFS treats root as ``nobody``
(``root_squash``), and an interrupted command would leave files that the user cannot open.

The process keeps one of root's capabilities, that of reading local files. Its own interpreter and
libraries may be in root's home directory, and so may a backup or a key that the operator named.
The kernel does not let the user trace a process that has more capabilities (ptrace(2)).
"""

from __future__ import annotations

import ctypes
import grp
import os
import pwd
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

# From <linux/capability.h> and <linux/prctl.h>.
_CAPABILITY_VERSION_3 = 0x20080522
_CAP_DAC_READ_SEARCH = 2
_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE = 47, 2
_EFFECTIVE, _INHERITABLE = 0, 2


@contextmanager
def acting_as(name: str, more_groups: Iterable[str] = ()) -> Iterator[None]:
    """Give this process, and the threads and children that it starts, a user's ID and groups.

    ``os.access`` then reports what that user may do without the capability. Requires root.
    Raises KeyError if there is no such user.
    """
    user = pwd.getpwnam(name)
    groups = os.getgrouplist(name, user.pw_gid)
    for group in more_groups:
        with suppress(KeyError):  # an unknown group gives no access
            groups.append(int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid)
    with ExitStack() as undo:
        undo.callback(os.setgroups, os.getgroups())
        os.setgroups(groups)
        undo.callback(os.setresgid, *os.getresgid())
        os.setresgid(user.pw_gid, user.pw_gid, -1)
        undo.callback(os.setresuid, *os.getresuid())
        os.setresuid(user.pw_uid, user.pw_uid, 0)
        _keep_read_access()
        yield


def _keep_read_access() -> None:
    """Raise the capability, also for children. In a container, root may not have it to keep."""
    libc = ctypes.CDLL(None)
    header, sets = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0), (ctypes.c_uint32 * 6)()
    if libc.capget(header, sets) == 0:
        sets[_EFFECTIVE] = sets[_INHERITABLE] = 1 << _CAP_DAC_READ_SEARCH
        libc.capset(header, sets)
        arguments = (_PR_CAP_AMBIENT_RAISE, _CAP_DAC_READ_SEARCH, 0, 0)
        libc.prctl(_PR_CAP_AMBIENT, *map(ctypes.c_ulong, arguments))
