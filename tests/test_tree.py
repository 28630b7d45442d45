"""The layout of ``tests``: directories mirror the product, and shared code is in ``support``."""

import graphlib
import re
from pathlib import Path

TESTS = Path(__file__).resolve().parent
PRODUCT = TESTS.parent / "anchor"
SUITES = set(re.findall(r"^\| `(\w+)` \|", (TESTS / "SUITES.md").read_text("utf-8"), re.MULTILINE))
DIRECTORIES = {path.parent.name for path in TESTS.glob("*/__init__.py")}
MIRRORS = DIRECTORIES - SUITES - {"support"}


def imported_by(directory):
    """Return the other test directories that a directory imports."""
    pattern = re.compile(r"^ *(?:from|import) tests(?:\.| import )(\w+)", re.MULTILINE)
    sources = (path.read_text("utf-8") for path in (TESTS / directory).rglob("*.py"))
    names = {name for source in sources for name in pattern.findall(source)}
    return names & (DIRECTORIES - {directory})


def test_a_directory_of_tests_mirrors_the_product_or_is_a_described_suite():
    files = (path for name in MIRRORS for path in (TESTS / name).rglob("test_*.py"))
    mirrored = {PRODUCT / file.parent.relative_to(TESTS) for file in files}
    assert {p for p in mirrored if not (p.is_dir() or p.with_suffix(".py").exists())} == set()


def test_only_suites_import_a_directory_other_than_support_and_never_in_a_cycle():
    imports = {name: imported_by(name) - {"support"} for name in DIRECTORIES}
    assert {name: used for name, used in imports.items() if used and name not in SUITES} == {}
    assert {name: used - SUITES for name, used in imports.items() if used - SUITES} == {}
    graphlib.TopologicalSorter(imports).prepare()


def test_no_test_imports_from_a_test_module():
    """Shared code belongs in a support module, which pytest does not collect."""
    pattern = re.compile(r"^ *(?:from|import) tests\b.*\b(?:test_\w+|conftest)\b.*", re.MULTILINE)
    sources = (path.read_text("utf-8") for path in TESTS.rglob("*.py"))
    assert [line for source in sources for line in pattern.findall(source)] == []
