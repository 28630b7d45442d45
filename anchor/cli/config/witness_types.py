"""Parsers for the location of a witness, like those in ``value_types.py``."""

from __future__ import annotations

import os
import re

from anchor.cli.config import value_types


def location(text: str) -> str:
    """Parse the location of a witness. A relative directory becomes absolute."""
    if re.match(r"[\w.+-]+:", text):  # a URL, or a mistyped one
        return _parse(text)
    try:
        return _parse(os.path.abspath(value_types.directory(text)))  # noqa: PTH100 - drops ..
    except OSError:
        raise ValueError("the working directory is gone; use an absolute path") from None


def operand_errors(operands: tuple[str, ...]) -> list[str]:
    """Check the operand of ``witness set``. It is for other hosts, so it must not be relative."""
    try:
        for text in operands:
            _parse(text)
    except ValueError as error:
        return [f"witness set: invalid location: {error}"]
    return []


def _parse(text: str) -> str:
    from anchor.security.witness_location import parse_location  # noqa: PLC0415 - rarely needed

    return parse_location(text)
