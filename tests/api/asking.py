"""Assertions on HTTP responses."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from falcon.testing import Result


def problem(answer: Result) -> tuple[int, str]:
    """Check that a response is a well-formed problem, and return its status and code."""
    assert answer.headers["content-type"] == "application/problem+json"
    assert set(answer.json) == {
        "type", "title", "status", "detail", "code", "leader", "retryable",
    }  # fmt: skip
    assert answer.json["status"] == answer.status_code
    assert "\n" not in answer.json["detail"]
    return answer.status_code, answer.json["code"]
