"""Bounded models of the witness are safe, and unsafe without any one of its rules."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.tla.checker import NoCheckerError, programs
from tests.tla.models import CONTROLS, MODELS, check

pytestmark = pytest.mark.system


@pytest.fixture(autouse=True)
def _checker():
    try:
        programs()
    except NoCheckerError as error:
        pytest.skip(str(error))


@pytest.mark.parametrize("name", MODELS)
def test_the_model_violates_no_invariant(name):
    result = check(MODELS[name])
    assert result.violated is None, result.output
    assert result.states > 1000


@pytest.mark.parametrize(("rule", "invariant", "model"), CONTROLS, ids=[c[0] for c in CONTROLS])
def test_an_invariant_is_violated_without_the_rule(rule, invariant, model):
    assert check(replace(model, removed=(rule,)), (invariant,)).violated == invariant
