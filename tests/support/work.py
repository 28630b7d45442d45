"""Measures work in executed lines, which do not depend on the machine's load."""

import sys


def executed_lines(function, *arguments):
    """Call a function, and return how many lines of the product that has executed."""
    lines = 0

    def trace(frame, event, _argument):
        nonlocal lines
        lines += event == "line" and frame.f_globals.get("__name__", "").startswith("anchor.")
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        function(*arguments)
    finally:
        sys.settrace(previous)
    return lines
