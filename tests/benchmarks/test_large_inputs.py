"""The benchmark of large inputs covers the command line, and notices quadratic growth."""

import re

import pytest

from anchor.cli.options.options import CONFIG_OPTION, SUBCOMMAND_OPTIONS
from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS, syntax_of
from tests.benchmarks.large_inputs import (
    LINES,
    MAX_RATIO,
    PEERS,
    ROWS,
    WITHOUT_ROW,
    Cost,
    ratios,
    relative_time,
)

pytestmark = pytest.mark.system


def takes_file_or_prefix(name: str) -> bool:
    own = (
        each for each in syntax_of(name).flags if each not in {*SUBCOMMAND_OPTIONS, CONFIG_OPTION}
    )
    usage = [ALL_SUBCOMMANDS[name].synopsis, *(f"{each.flag} {each.metavar}" for each in own)]
    return bool(re.search("FILE|PATH|PREFIX|--prefix|SOURCE", " ".join(usage)))


def test_each_subcommand_with_a_file_or_prefix_has_a_row_or_a_reason() -> None:
    missing = {
        name
        for name in filter(takes_file_or_prefix, ALL_SUBCOMMANDS)
        if not any(row.startswith(f"{name} ") for row in ROWS.values())
    }
    assert missing == set(WITHOUT_ROW)


def test_each_peer_belongs_to_a_row() -> None:
    assert PEERS.keys() <= LINES.keys()


def test_the_ratio_to_a_peer_leaves_out_the_start_of_both() -> None:
    own = [Cost(5 + 3 * size, 30, size) for size in (0, 1, 10)]
    peer = [Cost(1 + size, 30, size) for size in (0, 1, 10)]
    assert relative_time(own, peer) == (3, 2)


@pytest.mark.parametrize(("power", "is_linear"), [(1, True), (2, False)])
def test_a_slow_start_does_not_hide_quadratic_growth(power: int, *, is_linear: bool) -> None:
    costs = (Cost(5 + 0.2 * size**power, 30, 0) for size in (0, 1, 10))
    assert (max(ratios(*costs)) <= MAX_RATIO) == is_linear
