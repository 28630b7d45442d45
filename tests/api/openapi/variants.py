"""Variants of the document in which no two parameters exclude each other.

OpenAPI cannot say that ``ttl`` excludes ``session``. Given all parameters, schemathesis sends them
together, and nearly every request ends at the same 400.
"""

from __future__ import annotations

from tests.api.openapi.contract import operations, tightened

# An operation keeps one option of each group.
EXCLUSIVE = (
    ({"ttl"}, {"session"}),
    ({"If-None-Match"}, {"If-Match"}),
    ({"Idempotency-Key"}, {"X-Session", "X-Sequence", "X-Acked"}),
    ({"prefix"}, {"key"}),
    ({"prefix"}, {"all"}),
    ({"delimiter"}, {"contains"}),
    ({"at"}, {"revision"}),
    ({"at", "revision"}, {"wait", "since"}),
)
VARIANTS = 4


def variant(document, number, session):
    """Return a strict variant. Parameters whose simplest value is invalid get a valid example."""
    examples = {"ttl": "1h", "session": session, "X-Session": session, "If-Match": "*"}
    examples |= {"at": "now", "until": "now", "to": "now", "since": "1", "all": True}
    document = tightened(document)
    for _, _, operation in operations(document):
        parameters = operation.get("parameters", [])
        names = {each["name"] for each in parameters if each["in"] != "path"}
        dropped = set()
        for position, options in enumerate(EXCLUSIVE):
            if all(option <= names for option in options):
                is_last = position == len(EXCLUSIVE) - 1  # it overlaps the one before
                dropped |= options[1 - (number >> is_last) % 2]
        parameters[:] = [each for each in parameters if each["name"] not in dropped]
        for each in parameters:
            if each["name"] in examples and each["schema"]["type"] != "integer":
                each["example"] = examples[each["name"]]
    return document
