"""Faults of those who read what others write: the fuzzers of each have to find them."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested


def _found_by(target: str, claim: str) -> Tested:
    test = "test_only_declared_errors_come_out"
    if target == "peers":
        test += "_of_a_port"
    return Tested(f"tests/fuzzing/test_fuzzing.py::{test}[{target}]", claim)


PARSERS = (
    Mutant(
        "frame-without-its-number",
        "a frame that is too short ends the greenlet that reads from a peer",
        "transport/rpc/http2.py",
        "if len(content) != _NUMBER.size:",
        "if len(content) > _NUMBER.size:",
        _found_by("peers", "a traceback was logged"),
    ),
    Mutant(
        "json-of-any-kind",
        "a body that is no JSON is a fault of anchor's",
        "api/http/body.py",
        "    except ValueError as error:",
        "    except RecursionError as error:",
        _found_by("routes", "a traceback was logged"),
    ),
    Mutant(
        "passed-on-without-its-beginning",
        "a request is another one once a front process has passed its connection on",
        "api/ipc/fd_passing.py",
        "return Handoff(sock, received, address",
        "return Handoff(sock, received[1:], address",
        _found_by("fronts", "the paths differ"),
    ),
    Mutant(
        "any-error-of-an-answer",
        "a program has to expect any error where something else listens than a node",
        "client/transactions.py",
        "    except NONSENSE:",
        "    except KeyError:",
        Tested("tests/client/test_transactions.py::test_no_result_is_passed_over", "TypeError"),
    ),
    Mutant(
        "record-of-any-kind",
        "a record of a newer version ends the look-up of everybody's rights",
        "security/users.py",
        "except (AttributeError, KeyError, RecursionError, TypeError, ValueError):",
        "except (KeyError, ValueError):",
        _found_by("papers", "Error"),
    ),
    Mutant(
        "row-of-any-length",
        "a table with a row of one column ends in a traceback",
        "cli/importers/csv_env.py",
        "except (csv.Error, ValueError):",
        "except csv.Error:",
        _found_by("foreign", "Error"),
    ),
)
