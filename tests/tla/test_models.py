"""Bounded models of the witness and of early commits are safe, and unsafe without any one rule."""

from __future__ import annotations

import pytest

from tests.tla.models import CONTROLS, MODELS, check, check_without

pytestmark = pytest.mark.extended

BY_NAME = {f"{control[0]}: {control[1]}": control for control in CONTROLS}


@pytest.mark.parametrize("name", MODELS)
def test_the_model_violates_no_invariant(name):
    result = check(MODELS[name])
    assert result.violated is None, result.output
    assert result.states > 1000


@pytest.mark.parametrize("name", BY_NAME)
def test_an_invariant_is_violated_without_the_rule(name):
    rule, invariant, model = BY_NAME[name]
    assert check_without(rule, invariant, model).violated == invariant
