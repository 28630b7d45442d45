"""Python imports this into each member. It counts the bytecodes and calls of the event loop.

It uses nothing of anchor, so it works with any commit. ``lockstep.py`` sends the signals.
"""

import ctypes
import gc
import json
import os
import random
import signal
import socket
import sys
import traceback
from collections import Counter
from functools import cache
from pathlib import Path

JOIN, START, STOP = range(signal.SIGRTMIN, signal.SIGRTMIN + 3)
DIRECTORY_VARIABLE = "LOCKSTEP_DIRECTORY"
TURNS_PER_SECOND = 10_000

bytecodes, calls = {}, Counter()  # by function


def own_file(suffix):
    return Path(os.environ[DIRECTORY_VARIABLE], f"{os.getpid()}.{suffix}")


def instances_of(kind):
    gc.unfreeze()  # or ``get_objects`` would omit what the node created at its start
    return [each for each in gc.get_objects() if issubclass(type(each), kind)]


def join(*_):
    for generator in instances_of(random.Random):
        generator.seed(0)
    scheduler = socket.socket(socket.AF_UNIX)
    scheduler.connect(str(own_file("socket")))
    os.set_blocking(scheduler.fileno(), True)
    ctypes.PyDLL(None).lockstep_join(os.dup(scheduler.fileno()), TURNS_PER_SECOND)


def name_of(frame):
    return f"{frame.f_globals.get('__name__')}:{frame.f_code.co_qualname}"


@cache
def bytecode_counter(name):
    bytecodes[name] = 0

    def count(_frame, event, _argument):
        bytecodes[name] += event == "opcode"
        return count

    return count


def trace(frame, *_):
    frame.f_trace = bytecode_counter(name_of(frame))
    frame.f_trace_lines, frame.f_trace_opcodes = False, True
    return frame.f_trace


def count_call(frame, event, _argument):
    if event in {"call", "c_call"}:  # the call of a C function counts for its caller
        calls[name_of(frame)] += 1


def start(_signal, current_frame):
    suspended = [each.gr_frame for each in instances_of(sys.modules["greenlet"].greenlet)]
    for innermost in filter(None, [current_frame, *suspended]):
        for frame, _ in traceback.walk_stack(innermost):
            trace(frame)
    sys.setprofile(count_call)
    sys.settrace(trace)


def stop(*_):
    sys.settrace(None)
    sys.setprofile(None)
    own_file("json").write_text(json.dumps({"bytecodes": bytecodes, "calls": calls}))


if __name__ == "sitecustomize":
    for number, handler in (JOIN, join), (START, start), (STOP, stop):
        signal.signal(number, handler)
