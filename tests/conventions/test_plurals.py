"""Counts in messages."""

from anchor.conventions.text import counted


def test_only_one_is_singular():
    assert [counted(count, "key") for count in range(3)] == ["0 keys", "1 key", "2 keys"]
    assert [counted(count, "key is", "keys are") for count in (1, 2)] == ["1 key is", "2 keys are"]
