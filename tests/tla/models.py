"""Checks bounded models of Raft with a witness exhaustively.

``python -m tests.tla.models [NAME ...]`` checks the named models, by default all of them.
"""

from __future__ import annotations

import argparse
import re
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

from tests.tla.checker import MODULES, run_tlc

INVARIANTS = (
    "ElectionSafety",
    "LeaderCompleteness",
    "ReadLinearizability",
    "StateMachineSafety",
    "LogMatching",
)


@dataclass(frozen=True)
class Model:
    """The constants of ``WitnessModel.tla``. Each server is one letter."""

    servers: str = "ab"
    founders: str = "ab"
    candidates: tuple[str, ...] = ("a", "ab")  # for term 2, term 3, and so on
    max_length: int = 3
    max_version: int = 4
    changes: tuple[tuple[tuple[str, ...], str], ...] = ()  # (voter sets, witness)
    features: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()


@dataclass(frozen=True)
class Result:
    """The violated invariant, if any, and the number of distinct states."""

    violated: str | None
    states: int
    output: str


PAIR = Model(candidates=("ab", "ab"), features=("reads", "leases"))
BAD_STORAGE = Model(candidates=("a", "b"), max_version=3, features=("bad storage",))
FOUR = Model("abcd", "abcd", ("a", "c"), max_length=2, max_version=3, features=("reads",))
GROWTH = Model(
    "abc",
    candidates=("a", "b"),
    max_length=4,
    max_version=3,
    changes=((("ab", "abc"), "first"), (("abc",), "first")),
)
RESET = Model(
    candidates=("a", "b"),
    max_length=4,
    max_version=3,
    changes=((("ab",), "nil"), (("ab",), "second")),
)

MODELS = {
    "pair": PAIR,
    "bad storage": BAD_STORAGE,
    "two plus two": FOUR,
    "growth": GROWTH,
    "reset": RESET,
}

_FAILOVER = Model(candidates=("a", "b"))
_READS = replace(_FAILOVER, features=("reads",))

# Each rule of Witness.tla, with an invariant that a model violates without it.
CONTROLS = (
    ("one vote", "ElectionSafety", Model(candidates=("ab",))),
    ("floor", "LeaderCompleteness", _FAILOVER),
    ("floor covers commits", "LeaderCompleteness", _FAILOVER),
    ("holder's vote", "LeaderCompleteness", _FAILOVER),
    ("holder's vote", "ReadLinearizability", _READS),
    ("no later term", "LeaderCompleteness", _FAILOVER),
    ("atomic swap", "ElectionSafety", Model(candidates=("ab",))),
    ("await the swap", "LeaderCompleteness", _FAILOVER),
    ("release first", "LeaderCompleteness", _FAILOVER),
    ("same term", "LeaderCompleteness", Model(candidates=("a", "a", "b"), max_length=4)),
    ("end the lease", "ReadLinearizability", replace(_FAILOVER, features=("leases",))),
    ("own record", "LeaderCompleteness", BAD_STORAGE),
    ("no rollback", "LeaderCompleteness", BAD_STORAGE),
    ("all holders", "LeaderCompleteness", replace(FOUR, max_length=3)),
    ("raise the term", "LeaderCompleteness", replace(FOUR, candidates=("a", "b", "d"))),
    ("joint change", "LeaderCompleteness", GROWTH),
    ("witness changes alone", "LeaderCompleteness", RESET),
)

LARGE_MODELS = {
    "large pair": replace(PAIR, candidates=("ab",) * 3, max_length=4, max_version=5),
}


def check(model: Model, invariants: tuple[str, ...] = INVARIANTS, *, workers: int = 1) -> Result:
    """Run TLC until it has seen all states, or one that violates an invariant."""
    with tempfile.TemporaryDirectory(prefix="anchor-tla-") as name:
        directory = Path(name)
        for module in ("Raft.tla", "Witness.tla", "WitnessModel.tla"):
            (directory / module).write_bytes((MODULES / module).read_bytes())
        constants = _constants(model)
        definitions = "".join(f"The{name} == {value}\n" for name, value in constants.items())
        (directory / "Bounded.tla").write_text(
            f"---- MODULE Bounded ----\nEXTENDS WitnessModel\n{definitions}====\n"
        )
        (directory / "Bounded.cfg").write_text(
            (MODULES / "WitnessModel.cfg").read_text()
            + "".join(f"    {name} <- The{name}\n" for name in constants)
            + f"INVARIANTS {' '.join(invariants)}\n"
        )
        output = run_tlc("Bounded", directory, workers=workers, is_short=False)
    violation = re.search(r"Invariant (\w+) is violated", output)
    if violation is None and "Model checking completed. No error" not in output:
        raise AssertionError(f"TLC failed:\n{output[-6000:]}")
    states = int(re.findall(r"(\d+) distinct states found", output.replace(",", ""))[-1])
    return Result(violation[1] if violation else None, states, output)


def _constants(model: Model) -> dict[str, object]:
    changes = (
        f'<<{{{", ".join(map(_set, voter_sets))}}}, "{witness}">>'
        for voter_sets, witness in model.changes
    )
    return {
        "Server": _set(model.servers),
        "Founders": _set(model.founders),
        "Candidates": f"<<{', '.join(map(_set, model.candidates))}>>",
        "MaxLength": model.max_length,
        "MaxVersion": model.max_version,
        "Changes": f"{{{', '.join(changes)}}}",
        "Features": _set(model.features),
        "Removed": _set(model.removed),
    }


def _set(names) -> str:
    return "{" + ", ".join(f'"{name}"' for name in names) + "}"


def main() -> int:
    models = MODELS | LARGE_MODELS
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(models))
    parser.add_argument("--workers", type=int, default=2)
    arguments = parser.parse_args()
    for name in arguments.names or models:
        if name not in models:
            parser.error(f"there is no model named {name!r}")
        started_at = time.monotonic()
        result = check(models[name], workers=arguments.workers)
        if result.violated:
            print(result.output)
            return 1
        seconds = time.monotonic() - started_at
        print(f"{name}: no violation in {result.states:,} states, {seconds:.0f} s", flush=True)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
