"""The catalog of mutants fits the code. These tests run no mutant, so they are fast."""

from tests.mutants.sources import PACKAGE, ROOT, mutated
from tests.mutants.table import ALL, MUTANTS


def test_each_mutant_applies() -> None:
    for each in ALL:
        source = (ROOT / PACKAGE / each.path).read_text()
        assert mutated(each, source) != source, each.name


def test_mutant_names_are_unique() -> None:
    """A duplicate would never be run."""
    assert len(MUTANTS) == len(ALL)
