"""A plan and a diff show every difference of generated values, or say what they leave out."""

import ast
import random
import re

import pytest

from anchor.cli.planned_writes.clashes import new_clashes
from anchor.cli.planned_writes.dialog import print_preview
from anchor.cli.planned_writes.plan import Plan
from anchor.cli.terminal.value_diff import value_lines
from anchor.client import Entry
from anchor.conventions.text import printable_lines
from tests.support.ciphertexts import ENCRYPTED
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

PIECES = [*"ab,, \n\n\t\r'\\\xa0\u200b\u8ba1\x1b", "\\n", " -> ", "10.0.0.0/8", "host=db"]
SEEDS = range(FIRST_SEED, FIRST_SEED + scaled(5))


def pairs(seed):
    """Yield texts of many lengths, with and without lines, that differ in a few places."""
    rng = random.Random(seed)
    for length in (0, 1, 3, 8, 40, 400, 3000) * 3:
        pieces = [each for each in PIECES if each != "\n"] if rng.random() < 0.4 else PIECES
        old = rng.choices(pieces, k=length)
        new = list(old)
        for _ in range(rng.randint(1, 8)):
            at = rng.choice((0, len(new), rng.randint(0, len(new))))
            new[at : at + rng.randrange(3)] = rng.choices(pieces, k=rng.randrange(3))
        if "".join(old) != "".join(new):
            yield "".join(old), "".join(new)


@pytest.fixture
def preview(capsys):
    """Returns the lines that the plan of one write prints for its key."""

    def run(old, new, *, is_whole=True, expiry=None):
        with Plan(shows_values=True) as plan:
            plan.add(b"k", new, None if old is None else Entry(b"k", old, 1, 1, 1), expiry)
            print_preview(plan, 1, is_whole=is_whole)
        return capsys.readouterr().out.split("\n")[:-2]

    return run


def patched(old, diff):
    """Apply a printed diff, and check the old lines that it quotes."""
    lines, result, position = old.removesuffix("\n").split("\n"), [], 0
    ending = "\n" * old.endswith("\n")
    for line in diff:
        if hunk := re.match(r"@@ -(\d+)", line):
            result += lines[position : int(hunk[1]) - 1]
            position = int(hunk[1]) - 1
        elif line.startswith("\\ the final newline"):
            ending = "\n" * line.endswith("added")
        if line[0] in " -":
            assert lines[position] == line[1:]
            position += 1
        if line[0] in " +":
            result.append(line[1:])
    return "\n".join(result + lines[position:]) + ending


def text_of(lines):
    return ["".join(text for text, _ in line) for line in lines]


@pytest.mark.parametrize("seed", SEEDS)
def test_the_new_text_follows_from_a_diff(seed):
    for old, new in pairs(seed):
        assert patched(old, text_of(value_lines(old.encode(), new.encode()))) == new


@pytest.mark.parametrize("seed", SEEDS)
def test_the_new_text_follows_from_a_dry_run(seed, preview):
    for old, new in pairs(seed):
        heading, *diff = preview(old.encode(), new.encode())
        if diff:
            diff = [line.removeprefix(" " * 6) for line in diff]
            assert patched(printable_lines(old), diff) == printable_lines(new)
        else:
            quoted = r"""('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""
            literals = re.fullmatch(f"  update  k  {quoted} -> {quoted}", heading).groups()
            assert tuple(map(ast.literal_eval, literals)) == (old, new)
            assert heading.isprintable()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_question_shows_what_the_dry_run_shows_or_refers_to_it(seed, preview):
    for old, new in pairs(seed):
        whole = preview(old.encode(), new.encode())
        shown = preview(old.encode(), new.encode(), is_whole=False)
        if shown[-1].endswith("not shown; --dry-run shows all"):
            shown.pop()
            del whole[len(shown) :]
        for line, complete in zip(shown, whole, strict=True):
            parts = re.split(r" \[[\d,]+ unchanged\] ", line)
            assert re.fullmatch(".+".join(map(re.escape, parts)), complete)


@pytest.mark.parametrize("seed", SEEDS)
def test_binary_values_are_shown_up_to_their_last_difference_or_called_incomplete(seed, preview):
    rng = random.Random(seed)
    for length in (2, 23, 24, 25, 48, 49, 500):
        old = b"\0" + rng.randbytes(length)
        new = bytearray(old)
        for at in rng.sample(range(1, len(old)), 2):
            new[at] ^= 1
        shown = "\n".join(preview(old, bytes(new)))
        offset, digits = re.search(r"\+\(binary.*?(?:offset (\d+))?: (\w+)", shown).groups()
        is_complete = old[: int(offset or 0)] + bytes.fromhex(digits) == new
        assert is_complete != ("the later bytes are not shown" in shown)


@pytest.mark.parametrize("change", ["a b ", "a\xa0b", "a\tb", "a\u200b b"])
def test_lines_that_look_alike_get_a_remark(change, preview):
    start = "x" * 40
    assert "easy to miss" in preview(f"{start}a b".encode(), f"{start}{change}".encode())[-1]


def test_a_plan_says_that_it_hides_secrets(preview):
    heading, remark = preview(b"hunter2" * 10, ENCRYPTED)
    assert heading == "  update  k  (not encrypted) -> (encrypted)"
    assert "are not shown" in remark


def test_a_plan_shows_a_new_expiry(preview):
    assert preview(b"1", b"1", expiry={"ttl": "60s"})[0].endswith("(with a TTL of 60s)")


@pytest.mark.parametrize(
    ("source", "before", "after", "obsolete"),
    [
        ("c/host c/port", "c", "c c/host", ["c"]),
        ("c", "c/a/host c/port", "c c/a/host c/port", ["c/a/host c/port"]),
        ("Pool", "pool", "Pool pool", ["pool"]),
        ("c/host", "c", "c/host", []),
        ("c/port", "c c/host", "c c/host c/port", []),
        ("c c/host", "c/old", "c c/old", []),
        ("X x", "x", "X x", []),
        ("X", "X x", "X x", []),
        ("C/host c2", "c/port", "C/host c/port c2", []),
    ],
)
def test_only_a_clash_that_neither_prefix_has_is_new(source, before, after, obsolete):
    clashes = new_clashes(*(set(each.encode().split()) for each in (source, before, after)))
    assert [b" ".join(each.obsolete).decode() for each in clashes] == obsolete
