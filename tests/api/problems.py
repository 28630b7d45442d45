"""Assertions on HTTP responses."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from falcon.testing import Result


def problem(response: Result) -> tuple[int, str]:
    """Check that a response is a well-formed problem, and return its status and code."""
    assert response.headers["content-type"] == "application/problem+json"
    assert set(response.json) - {"position", "unknown_route"} == {
        "type", "title", "status", "detail", "reason", "effect", "code", "leader", "retryable",
    }  # fmt: skip
    assert response.json["status"] == response.status_code
    assert "\n" not in response.json["detail"]
    return response.status_code, response.json["code"]
