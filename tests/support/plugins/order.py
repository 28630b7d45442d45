"""Orders the tests so that each pytest-xdist worker starts with long ones.

A long test that starts last would leave the other workers idle.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby


def long_tests_first[T](
    tests: list[T],
    is_long: Callable[[T], bool],
    workers: int,
    module_of: Callable[[T], object] = id,
) -> list[T]:
    """Distribute the long tests to the start of each worker's share; the rest keep their order.

    The long tests of a module go to the same worker, because they usually share a cluster.

    pytest-xdist gives the first worker the first share of the list, and so on. With ``worksteal``,
    an idle worker takes tests from the end of another worker's share.
    """
    modules = [list(group) for _, group in groupby(filter(is_long, tests), module_of)]
    assigned: list[list[T]] = [[] for _ in range(workers)]
    for module in sorted(modules, key=len, reverse=True):
        min(assigned, key=len).extend(module)
    others = [test for test in tests if not is_long(test)]
    ordered: list[T] = []
    for remaining_workers in range(workers, 0, -1):
        share = (len(tests) - len(ordered)) // remaining_workers
        long_tests = assigned[remaining_workers - 1]
        fill_count = max(0, share - len(long_tests))
        ordered += long_tests + others[:fill_count]
        del others[:fill_count]
    return ordered
