"""Measures work in executed lines, which do not depend on the machine's load."""

import sys

import greenlet


def executed_lines(function, *arguments):
    """Call a function, and return how many lines of the product that has executed."""
    return sum(lines_by_step(function, *arguments))


def lines_by_step(function, *arguments):
    """Like ``executed_lines``, with one count for each run between two switches of greenlets."""
    steps = [0]

    def trace(frame, event, _argument):
        steps[-1] += event == "line" and frame.f_globals.get("__name__", "").startswith("anchor.")
        return trace

    previous, previous_switch = sys.gettrace(), greenlet.settrace(lambda *_: steps.append(0))
    sys.settrace(trace)
    try:
        function(*arguments)
    finally:
        sys.settrace(previous)
        greenlet.settrace(previous_switch)
    return steps
