"""The text of diffs."""

import random

import pytest

from anchor.cli.commands.read_write.watch import _format_text
from anchor.cli.planned_writes.excerpts import describe_values, diff_lines
from anchor.cli.terminal.line_diff import hunks
from anchor.cli.terminal.value_diff import value_lines
from anchor.client import Change, Entry
from anchor.reports.lines import Style
from tests.support.ciphertexts import ENCRYPTED, ROTATED
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


def lines_of(old, new):
    return list(value_lines(old, new))


def shown(old, new):
    return ["".join(text for text, _ in line) for line in lines_of(old, new)]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (b"off", b"on", ["-off", "+on"]),
        (None, b"a\nb\n", ["+a", "+b"]),
        (b"", None, ["-"]),
        (None, ENCRYPTED, ["+(encrypted)"]),
        (ENCRYPTED, None, ["-(encrypted)"]),
        (ENCRYPTED, ROTATED, ["-(encrypted)", "+(encrypted, changed)"]),
        (ENCRYPTED, ENCRYPTED, ["\\ the value is unchanged"]),
        (b"hunter2", ENCRYPTED, ["-(not encrypted)", "+(encrypted)"]),
        (ENCRYPTED, b"", ["-(encrypted)", "+(not encrypted)"]),
        (None, b"anchor-age-v1:x", ["+anchor-age-v1:x"]),
        (b"a", b"a", ["\\ the value is unchanged"]),
        (b"a", b"a\n", ["\\ the final newline was added"]),
        (b"a\n", b"b", ["-a", "+b", "\\ the final newline was removed"]),
        (b"a\r\n", b"a\n", ["-a\r", "+a"]),
        (b"\xff", b"text", ["-(binary, 1 byte: ff)", "+text"]),
        (b"a ", b"a", ["-a ", "+a", "\\ easy to miss: ' ' -> ''"]),
        (
            None,
            bytes(30),
            [
                f"+(binary, 30 bytes: {'00' * 24}...)",
                "\\ the later bytes are not shown; get prints a whole value",
            ],
        ),
        (
            bytes(50),
            bytes(49) + b"x",
            [
                "-(binary, 50 bytes, from offset 48: 0000)",
                "+(binary, 50 bytes, from offset 48: 0078)",
            ],
        ),
        (
            bytes(24),
            bytes(25),
            ["-(binary, 24 bytes, from offset 24: end)", "+(binary, 25 bytes, from offset 24: 00)"],
        ),
    ],
)
def test_short_values(old, new, expected):
    assert shown(old, new) == expected


def test_the_preview_of_an_undo_labels_encrypted_values():
    assert describe_values(ENCRYPTED, b"hunter2") == "(encrypted) -> (not encrypted)"
    assert describe_values(ENCRYPTED, ENCRYPTED) == "(encrypted) -> (encrypted)"
    assert describe_values(None, ENCRYPTED) == "(encrypted)"


def test_a_watch_labels_encrypted_values():
    change = Change(7, b"k", Entry(b"k", ENCRYPTED, 1, 1, 1))
    assert _format_text(change) == "7  put     k  (encrypted)"


def test_distant_edits_get_their_own_hunks_with_context():
    old = "\n".join("abcdefghijklmn").encode()
    assert shown(old, old.replace(b"b", b"B\nB").replace(b"m\n", b"")) == [
        "@@ -1,5 +1,6 @@", " a", "-b", "+B", "+B", " c", " d", " e",
        "@@ -10,5 +11,4 @@", " j", " k", " l", "-m", " n",
    ]  # fmt: skip


def test_the_changed_part_of_a_line_is_highlighted():
    removed, added = lines_of(b'{"burst": 30, "on": 1}', b'{"burst": 450, "on": 1}')
    assert (removed[1], added[1]) == (("3", Style.REMOVED_PART), ("45", Style.ADDED_PART))


def test_each_change_in_a_long_line_is_highlighted():
    networks = [f"10.0.{number}.0/24" for number in range(120)]
    changed = ["10.9.0.0/24", *networks[1:60], *networks[61:], "0.0.0.0/0"]
    removed, added = lines_of(",".join(networks).encode(), ",".join(changed).encode())
    old = [text.strip(",") for text, style in removed if text and style is Style.REMOVED_PART]
    new = [text.strip(",") for text, style in added if text and style is Style.ADDED_PART]
    assert (old, new) == (["0", "10.0.60.0/24"], ["9", "0.0.0.0/0"])


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(6)))
def test_edits_turn_the_old_lines_into_the_new_ones(seed):
    rng = random.Random(seed)
    for length, variety in ((5, 2), (40, 5), (600, 3), (600, 10**9)):
        old = [str(rng.randrange(variety)) for _ in range(length)]
        new = list(old)
        for _ in range(rng.randrange(10)):
            at = rng.randrange(len(new) + 1)
            new[at : at + rng.randrange(4)] = rng.choices([*old, "x"], k=rng.randrange(4))
        patched = list(old)
        for edit in reversed([edit for hunk in hunks(old, new) for edit in hunk]):
            patched[edit.old.start : edit.old.stop] = new[edit.new.start : edit.new.stop]
        assert patched == new


def test_a_large_value_shows_only_its_changed_lines():
    old = [str(number) for number in range(10_000)]
    new = [line if number % 2 else "x" for number, line in enumerate(old)]
    (hunk,) = hunks(old, new)
    assert [list(edit.old) for edit in hunk] == [[number] for number in range(0, 10_000, 2)]


@pytest.mark.parametrize("separator", [",", " ", "\n"])
@pytest.mark.parametrize("seed", range(scaled(5)))
def test_a_plan_shows_each_of_many_edits_to_a_long_value(seed, separator):
    rng = random.Random(seed)
    old = [f"10.{number // 200}.{number % 200}.0/24" for number in range(rng.choice([400, 2000]))]
    new = list(old)
    for at in sorted(rng.sample(range(len(old)), 30), reverse=True):
        new[at : at + 1] = rng.choice([[], [f"0.0.0.0/{at}"], [f"0.0.0.0/{at}", old[at]]])
    values = (separator.join(each).encode() for each in (old, new))
    lines = ["".join(text for text, _ in each) for each in diff_lines(*values, is_whole=False)]
    for sign, changed in (("-", {*old} - {*new}), ("+", {*new} - {*old})):
        signed = [line.lstrip()[1:] for line in lines if line.lstrip().startswith(sign)]
        assert changed <= set(" ".join(signed).replace(",", " ").split())
