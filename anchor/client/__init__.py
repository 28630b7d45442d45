"""A client for anchor's HTTP interface; standard library only.

::

    from anchor.client import Client

    with Client("host1:8001,host2:8001") as client:
        client.put("greeting", b"hello")
        client.get("greeting")        # b"hello", or None where there is no such key
        entry = client.entry("greeting")
        client.put_if("greeting", b"hi", mod_index=entry.mod_index)
        client.keys("greet").entries  # what there is that begins so
        client.delete("greeting")
        with client.watch(prefix="greet") as changes:
            for change in changes:    # as they happen
                print(change.key, change.value)
        with client.lock("nightly") as lock:
            work(lock.token)          # until lock.lost

What it promises
================

- One deadline for each call (``timeout`` seconds), however many endpoints are tried in it.
- A read is tried again, at the next endpoint, after anything that may pass: an endpoint that
  cannot be reached, a cluster without a leader, an overloaded node. Between rounds it waits with
  full jitter, so that many clients do not come back at the same instant.
- So is a write, because the cluster recognizes it: it goes in a session, with a number, and is done
  once, however often it is sent. Each write in progress has a session of its own; they are opened
  when they are needed and deleted by ``close()``. With ``sessions=False``, for a program that does
  one write and ends, each write has a random key instead, remembered for ten minutes.
- :class:`CommitUnknown` is raised when the deadline passes and the fate of a write is still open,
  or when the cluster has forgotten the session meanwhile. Every other error of a write means that
  it had no effect.
- Members that were not named are found through those that were, and used when those fail.
- While not all members know sessions (a rolling upgrade) a write is tried again only where it
  certainly had no effect. So are changes of the members.
- A watch gives each change once, in order, with none missing, whatever happens to nodes and
  connections meanwhile; or it raises :class:`Compacted`.
- A lock, or the leadership of an election, is lost to its holder before anybody else has it.
- One tree of errors under :class:`ClientError`: :class:`PreconditionFailed`, :class:`NoLeader`,
  :class:`Unreachable`, :class:`CommitUnknown`, :class:`Refused` (:class:`Compacted` is one).
- A :class:`Client` may be shared by threads and by greenlets, and be taken into a fork. It keeps
  connections open and reuses them.

Keys are bytes, or text that stands for its UTF-8; values are bytes, or text likewise.

For asyncio
===========

:mod:`anchor.client.aio` has a ``Client`` with the same methods, to be awaited, and the same
promises. It says there what a task that is cancelled leaves behind.

How it is made
==============

What is decided is written once, as coroutines, for both clients; how to wait is given to them.

=================  ===========================================================================
``asking``         all that can be asked of a cluster
``retrying``       one call, many tries: when, where and how long
``writes``         how a write is made safe to send again, with ``sessions``
``watching``       changes without a gap or a repeat
``holding``        locks, with ``elections``
``answers``        what an answer means
``endpoints``      where to ask
``credentials``    whom to believe, and how to prove who asks
``download``       a large answer, taken as it comes
``clock``          how long ago something was; ``addresses``: where a host is
``forking``        what a fork must not take along
``connections``    connections kept open, and one exchange over one of them
``client``         the client that blocks, with ``watch`` and ``lock``
``blocking``       how it waits, with ``sockets``
``aio``            the client for asyncio, which waits with ``connection``, ``sockets`` there
=================  ===========================================================================
"""

from anchor.client.client import Client
from anchor.client.core.elections import Leader
from anchor.client.entries import Change, Entry, KeyPage, ListedKey
from anchor.client.errors import (
    BadCredentials,
    ClientError,
    CommitUnknown,
    Compacted,
    Locked,
    NoLeader,
    PreconditionFailed,
    Refused,
    Unreachable,
)
from anchor.client.lock import Election, Lock
from anchor.client.transactions import Key, Outcome, Result
from anchor.client.watch import Watch

__all__ = [
    "BadCredentials",
    "Change",
    "Client",
    "ClientError",
    "CommitUnknown",
    "Compacted",
    "Election",
    "Entry",
    "Key",
    "KeyPage",
    "Leader",
    "ListedKey",
    "Lock",
    "Locked",
    "NoLeader",
    "Outcome",
    "PreconditionFailed",
    "Refused",
    "Result",
    "Unreachable",
    "Watch",
]
