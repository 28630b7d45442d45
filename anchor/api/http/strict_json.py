"""Parses the JSON of a request. The command line uses this too, so it must not import gevent."""

from __future__ import annotations

import json
from collections import Counter
from decimal import Decimal
from typing import TYPE_CHECKING, NoReturn

from anchor.api.http.responses import bad_request
from anchor.conventions.revisions import RoundedRevisionError, check_not_rounded, is_long
from anchor.event_loop.json_limits import JsonLimitError, check_json_limits

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_JSON_DEPTH = 64
MAX_JSON_VALUES = 10_000  # The largest valid transaction has about half as many.


def decode_json(body: bytes, maybe_yield: Callable[[], object] = lambda: None) -> object:
    """Parse JSON that is within the limits and repeats no field; raises a Problem.

    A field that is null is omitted, because generated clients send null for a field that is unset.
    """
    try:
        check_json_limits(body, MAX_JSON_DEPTH, MAX_JSON_VALUES, maybe_yield)
        return json.loads(
            body.decode("utf-8"),
            object_pairs_hook=_to_object,
            parse_float=_parse_number,
            parse_constant=_reject_constant,
        )
    except JsonLimitError as error:
        raise bad_request(f"the body {error}") from None
    except RoundedRevisionError as error:
        raise bad_request(str(error)) from None
    except ValueError as error:
        raise bad_request(f"the body is not JSON: {error}") from None


def _to_object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    parsed = dict(pairs)
    if len(parsed) != len(pairs):
        counts = Counter(name for name, _ in pairs)
        duplicate = next(name for name, count in counts.items() if count > 1)
        raise bad_request(f"the field {quote_name(duplicate)} appears twice")
    return {name: value for name, value in pairs if value is not None}


def _parse_number(text: str) -> float:
    """Read ``5.0`` as 5, as JSON Schema does, unless a float may have rounded the integer."""
    number = float(text)
    if not (number.is_integer() and abs(number) < 2**53):
        return number
    if is_long(int(number)):
        check_not_rounded(Decimal(text))
    return int(number)


def _reject_constant(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not JSON")


def quote_name(name: str) -> str:
    """Return the name of a field for an error message."""
    return json.dumps(name if len(name) <= 40 else name[:40] + "...")
