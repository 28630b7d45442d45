"""Parsers for the location of a witness, like those in ``value_types.py``."""

from __future__ import annotations

import os
import re

from anchor.cli.config import value_types


def witness_location(text: str) -> str:
    """Parse the location of a witness. A relative directory becomes absolute."""
    if re.match(r"[\w.+-]+:", text):  # a URL, or a mistyped one
        return absolute_witness_location(text)
    try:
        return absolute_witness_location(os.path.abspath(value_types.directory(text)))  # noqa: PTH100 - drops ..
    except OSError:
        raise ValueError("the working directory is gone; use an absolute path") from None


def absolute_witness_location(text: str) -> str:
    """Parse a location that is meant for other hosts, and therefore must not be relative."""
    from anchor.security.witness_location import parse_location  # noqa: PLC0415 - rarely needed

    return parse_location(text)
