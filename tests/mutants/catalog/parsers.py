"""Faults in parsers of untrusted input, which the fuzz targets must find."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested


def _found_by(target: str, claim: str) -> Tested:
    kind = "port_target" if target == "peers" else "target"
    test = f"test_{kind}_raises_only_declared_errors"
    return Tested(f"tests/fuzzing/test_fuzzing.py::{test}[{target}]", claim)


PARSERS = (
    Mutant(
        "short-frame-unchecked",
        "a frame that is too short kills the greenlet that reads from a peer",
        "http2/frames.py",
        "if len(payload) != _UINT32.size:",
        "if len(payload) > _UINT32.size:",
        _found_by("peers", "a traceback was logged"),
    ),
    Mutant(
        "invalid-json-unhandled",
        "a body that is not JSON causes an internal error",
        "api/http/strict_json.py",
        "    except ValueError as error:",
        "    except RecursionError as error:",
        _found_by("routes", "a traceback was logged"),
    ),
    Mutant(
        "malformed-response-unhandled",
        "the client raises undeclared errors when the server is not an anchor node",
        "client/http/responses.py",
        "        yield\n    except PARSE_ERRORS:",
        "        yield\n    except KeyError:",
        Tested(
            "tests/client/test_transactions.py::test_unknown_result_type_raises_refused",
            "TypeError",
        ),
    ),
    Mutant(
        "unknown-access-record-unhandled",
        "an access record from a newer version breaks all permission lookups",
        "security/users.py",
        "= AttributeError, KeyError, RecursionError, TypeError, ValueError",
        "= KeyError, ValueError",
        _found_by("credentials", "Error"),
    ),
    Mutant(
        "short-csv-row-unhandled",
        "a CSV row with one column causes a traceback",
        "formats/csv_table.py",
        "    except ValueError as error:",
        "    except UnicodeError as error:",
        _found_by("imports", "Error"),
    ),
)
