"""The transcript comparison detects incompatible changes and ignores compatible ones."""

from __future__ import annotations

from typing import Any

import pytest

from tests.released.corrections import Correction, unexpected
from tests.released.transcripts import Difference, Step, differences, equalised

RELEASED = {"key": "a", "mod_index": 7, "version": 2, "entries": [{"next": None}], "term": 3}


def between(old: object, new: object) -> list[Difference]:
    """Return the differences between two responses to the same request."""
    return list(differences(equalised([Step("GET", old)], {}), equalised([Step("GET", new)], {})))


def test_what_is_more_is_no_break_nor_is_another_index_or_term() -> None:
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
def test_what_is_missing_or_changed_is_a_break(changed: dict[str, Any], where: str) -> None:
    """A change of value or type counts at any depth."""
    assert [found.where for found in between(RELEASED, {**RELEASED, **changed})] == [where]
    gone = {name: value for name, value in RELEASED.items() if name not in changed}
    assert [found.where for found in between(RELEASED, gone)] == [f"/{next(iter(changed))}"]


def test_an_index_stands_for_the_write_that_it_is_of() -> None:

    def run(*indexes: int) -> list[Step]:
        return equalised([Step("GET", {"ETag": f'"{index}"'}) for index in indexes], {})

    assert list(differences(run(5, 9, 5), run(50, 51, 50))) == []
    assert len(list(differences(run(5, 9, 5), run(50, 51, 51)))) == 1


def test_names_are_put_for_what_is_only_called_so_in_this_run() -> None:
    """They are replaced in requests and responses, also inside text."""
    (step,) = equalised(
        [Step("GET a:1", {"a:1": "at a:1, not a:12"})], {"a:1": "<n>", "a:12": "<m>"}
    )
    assert step == Step("GET <n>", {"<n>": "at <n>, not <m>"})


def test_a_correction_is_for_one_answer_and_has_to_correct_something() -> None:
    """Otherwise a correction could hide an incompatibility or outlive its reason."""
    found = between(RELEASED, {**RELEASED, "key": "b", "version": 3})
    key, version = (Correction("GET", "a reason", where) for where in ("/key", "/version"))
    assert unexpected(found, [key, version]) == []
    assert unexpected(found, [Correction("GET", "a reason")]) == []
    assert unexpected(found, [key]) == [str(found[1])]
    (idle,) = unexpected(found, [Correction("GET", "a reason"), Correction("PUT", "another")])
    assert idle.startswith("corrects nothing: ")
    assert "another" in idle
