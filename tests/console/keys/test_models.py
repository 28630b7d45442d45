"""Runs the randomized checks of ``models.js`` on the modules that have no DOM."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from tests.support.scale import scaled

pytestmark = pytest.mark.extended


def test_spellings_diffs_and_the_tree_agree_with_simple_models(tabs, cluster):
    seed = random.randrange(1, 2**31 - 1)
    print(f"seed {seed}")
    page = tabs.open(cluster.nodes[0], "keys")
    checks = Path(__file__).with_name("models.js").read_text()
    assert page.evaluate(checks, [seed, scaled(300)]) == []
