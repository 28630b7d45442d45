"""Mutates JSON one value at a time, even if it is embedded in other bytes."""

from __future__ import annotations

import random
import re

_VALUE = re.compile(
    rb'"(?:[^"\\]|\\.)*+"|-?[0-9][0-9.eE+]*+|true|false|null|\[[^][{}]*+\]|\{[^][{}]*+\}'
)
VALUES = [b"null", b"true", b"0", b"-1", b"1.5", b"1e999", b"NaN", b"%d" % 2**64, b"9" * 5000]
VALUES += [b'""', b'"\\ud800"', b'"\\u0000"', b"[]", b"{}", b'["a"]', b'{"a": 1}', b"[" * 5000]


def mutate_json_value(rng: random.Random, text: bytes) -> bytes:
    """Replace one JSON value or member name."""
    # a random start reaches into lists and objects
    start = rng.choice([0, rng.randint(0, len(text))])
    matches = list(_VALUE.finditer(text, start, start + (1 << 14)))
    if not matches:
        return text
    chosen = rng.choice(matches)
    value = rng.choice([*VALUES, rng.choice(matches)[0]])
    return text[: chosen.start()] + value + text[chosen.end() :]
