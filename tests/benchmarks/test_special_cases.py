"""The benchmark of the special cases still turns each of them off."""

import pytest

from tests.benchmarks.special_cases import ROOT, SPECIAL_CASES

pytestmark = pytest.mark.system


@pytest.mark.parametrize("case", SPECIAL_CASES.values(), ids=SPECIAL_CASES)
def test_the_replaced_code_occurs_once(case):
    assert (ROOT / case.path).read_text().count(case.old) == 1
