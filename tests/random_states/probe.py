"""Runs anchor with lowered thresholds, and counts the records that its storage reads and writes.

``python -m tests.random_states.probe COUNTERS ARGUMENT...``

A greenlet that reads too many records in one iteration of the event loop gets its stack printed.
Many readers yield by time, so each record also advances the clocks, as a slow disk would. Such
readers then stay below the limit on a machine of any speed.

Each module is changed as it is imported, because a node must import most of them after its fork.
"""

import ctypes
import mmap
import os
import sys
import time
import traceback
from collections import Counter
from functools import wraps
from importlib.machinery import SourceFileLoader
from pathlib import Path
from threading import get_ident  # the native one, because gevent has not patched it yet

from tests.random_states.thresholds import MAX_RECORDS_PER_STEP, THRESHOLDS

RECORD_SECONDS = 30e-6
STALL = f"read more than {MAX_RECORDS_PER_STEP} records without yielding"


class Counters(ctypes.Structure):
    """Totals in a file that the node and the test both map."""

    _fields_ = tuple(
        (name, ctypes.c_uint64)
        for name in ("history_reads", "large_leases", "large_values", "compacted_records")
    )

    @classmethod
    def open(cls, path: Path):
        """Map the file, and create it if necessary."""
        with path.open("a+b") as file:
            file.truncate(ctypes.sizeof(cls))
            return cls.from_buffer(mmap.mmap(file.fileno(), 0))


class Probe:
    """The instruments of one process."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._thread = get_ident()
        self._is_counting = False
        self._delay_seconds = 0.0
        self._iteration = 0
        self._records = Counter()  # by greenlet, in that iteration

    def install(self) -> None:
        """Replace the clocks, and change each module that is imported from now on."""
        for name in ("perf_counter", "monotonic"):
            setattr(time, name, self._delayed(getattr(time, name)))
        execute = SourceFileLoader.exec_module

        def execute_and_change(loader, module):
            execute(loader, module)
            _lower_thresholds(module)
            self._instrument(module)

        SourceFileLoader.exec_module = execute_and_change

    def _delayed(self, clock):
        return staticmethod(lambda: clock() + self._delay_seconds)  # A built-in binds no ``self``.

    def _instrument(self, module) -> None:
        match module.__name__:
            case "anchor.fsm.encoding.records":
                self._prefixes = module
            case "anchor.storage.rocks":
                _wrap(module, "iterate", self._iterate)
                _wrap(module, "scan", self._iterate)
            case "anchor.storage.state.database":
                _wrap(module.RocksState, "_get_stored", self._get)
                _wrap(module.RocksState, "_get_many_stored", self._get_many)
                _wrap(module.RocksState, "write", self._write)
            case "anchor.fsm.machine":
                _wrap(module.StateMachine, "apply", self._apply)
                _wrap(module.StateMachine, "prepare", self._apply)
            case "anchor.node":
                _wrap(module, "open_node", self._open_node)

    def _open_node(self, open_node, *arguments):
        """Start counting once the node has loaded its state."""
        node = open_node(*arguments)
        self._is_counting = True
        return node

    def _apply(self, apply, *arguments, **options):
        """Do not count for an entry, which is atomic, and bounded by the limits on a request."""
        was_counting, self._is_counting = self._is_counting, False
        try:
            return apply(*arguments, **options)
        finally:
            self._is_counting = was_counting

    def _iterate(self, iterate, *arguments):
        def counted(items):
            for item in items:
                self._count(item[0])
                yield item
            self._count(b"")  # Seeks that find nothing take time too.

        return counted(iterate(*arguments))

    def _get(self, get, state, key):
        self._count(key)
        return get(state, key)

    def _get_many(self, get_many, state, keys):
        for key in keys:
            self._count(key)
        return get_many(state, keys)

    def _write(self, write, state, changes):
        write(state, changes)
        self._counters.large_values |= state.has_stubs
        for key, record in changes.items():
            if record is None:
                self._counters.compacted_records += key[:1] == self._prefixes.HISTORY_PREFIX
            else:
                self._counters.large_leases += key[:1] == self._prefixes.REVOCATION_PREFIX

    def _count(self, key: bytes) -> None:
        if not self._is_counting or get_ident() != self._thread:
            return
        gevent = sys.modules["gevent"]
        self._delay_seconds += RECORD_SECONDS
        self._counters.history_reads += key[:1] == self._prefixes.HISTORY_PREFIX
        if (iteration := gevent.get_hub().loop.iteration) != self._iteration:
            self._iteration = iteration
            self._records.clear()
        reader = id(gevent.getcurrent())
        self._records[reader] += 1
        if self._records[reader] == MAX_RECORDS_PER_STEP + 1:
            os.write(2, f"{''.join(traceback.format_stack())}{STALL}\n".encode())


def _wrap(owner, name: str, wrapper) -> None:
    """Replace a function with a wrapper, whose first argument is the original."""
    original = getattr(owner, name)
    setattr(
        owner, name, wraps(original)(lambda *args, **kwargs: wrapper(original, *args, **kwargs))
    )


def _lower_thresholds(module) -> None:
    for name, value in THRESHOLDS.get(module.__name__, {}).items():
        is_tuple = isinstance(value, tuple)
        setattr(module, name, getattr(module, name)._make(value) if is_tuple else value)


if __name__ == "__main__":
    Probe(Counters.open(Path(sys.argv.pop(1)))).install()

    from anchor.__main__ import main

    sys.exit(main())
