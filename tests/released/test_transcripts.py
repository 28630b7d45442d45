"""The transcript comparison detects incompatible changes and ignores compatible ones."""

from __future__ import annotations

from typing import Any

import pytest

from tests.released.corrections import Correction, unexpected
from tests.released.transcripts import Difference, Step, differences, normalized

pytestmark = pytest.mark.system

RELEASED = {"key": "a", "mod_index": 7, "version": 2, "entries": [{"next": None}], "term": 3}


def between(old: object, new: object) -> list[Difference]:
    """Return the differences between two responses to the same request."""
    return list(differences(normalized([Step("GET", old)], {}), normalized([Step("GET", new)], {})))


def test_added_fields_and_other_indexes_or_terms_are_compatible() -> None:
    assert between(RELEASED, {**RELEASED, "mod_index": 900, "term": 4, "new": 1}) == []


@pytest.mark.parametrize(
    ("changed", "where"),
    [
        ({"key": "b"}, "/key"),
        ({"version": 3}, "/version"),
        ({"version": "2"}, "/version"),
        ({"term": "3"}, "/term"),
        ({"term": None}, "/term"),
        ({"mod_index": None}, "/mod_index"),
        ({"entries": []}, "/entries"),
        ({"entries": [{}]}, "/entries/0/next"),
        ({"entries": [{"next": ""}]}, "/entries/0/next"),
    ],
)
def test_a_missing_or_changed_field_is_a_difference(changed: dict[str, Any], where: str) -> None:
    """A change of value or type counts at any depth."""
    assert [found.where for found in between(RELEASED, {**RELEASED, **changed})] == [where]
    gone = {name: value for name, value in RELEASED.items() if name not in changed}
    assert [found.where for found in between(RELEASED, gone)] == [f"/{next(iter(changed))}"]


def test_indexes_are_compared_by_the_write_they_refer_to() -> None:

    def run(*indexes: int) -> list[Step]:
        return normalized([Step("GET", {"ETag": f'"{index}"'}) for index in indexes], {})

    assert list(differences(run(5, 9, 5), run(50, 51, 50))) == []
    assert len(list(differences(run(5, 9, 5), run(50, 51, 51)))) == 1


def test_run_specific_values_are_replaced_by_placeholders() -> None:
    """They are replaced in requests and responses, also inside text."""
    (step,) = normalized(
        [Step("GET a:1", {"a:1": "at a:1, not a:12"})], {"a:1": "<n>", "a:12": "<m>"}
    )
    assert step == Step("GET <n>", {"<n>": "at <n>, not <m>"})


def test_a_correction_covers_one_response_and_must_match_a_difference() -> None:
    """Otherwise a correction could hide an incompatibility or outlive its reason."""
    found = between(RELEASED, {**RELEASED, "key": "b", "version": 3})
    key, version = (Correction("GET", "a reason", where) for where in ("/key", "/version"))
    assert unexpected(found, [key, version]) == []
    assert unexpected(found, [Correction("GET", "a reason")]) == []
    assert unexpected(found, [key]) == [str(found[1])]
    (unused,) = unexpected(found, [Correction("GET", "a reason"), Correction("PUT", "another")])
    assert unused.startswith("corrects nothing: ")
    assert "another" in unused
