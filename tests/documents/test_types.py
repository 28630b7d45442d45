"""The types catch a misspelled field, and the schemas of ``/openapi.json`` follow them."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.api.openapi import schemas as generated
from tests.support.docs import schemas

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parents[2]
# A file, and the text in it whose field gets a wrong name.
MISSPELLINGS = {
    "anchor/node/monitoring/status.py": '"applied_index":',
    "anchor/api/admin/top.py": '"behind_seconds":',
    "anchor/tui/views/nodes.py": '["free_bytes"]',
    "anchor/tui/model/cluster.py": '.get("commit_stall")',
    "anchor/tui/views/diagnostics.py": '["restricted"]',
    "anchor/cli/commands/monitor/status.py": '.get("lag_seconds")',
}


def test_a_misspelled_field_fails_the_type_check(tmp_path):
    """Only these files and the types are checked, which takes seconds without a cache."""
    command = [sys.executable, "-m", "mypy", "--follow-imports=skip", f"--cache-dir={tmp_path}"]
    expected = set()
    for number, (path, text) in enumerate(MISSPELLINGS.items()):
        name, shadow = re.search(r'"(\w+)"', text)[1], tmp_path / f"{number}.py"
        shadow.write_text((ROOT / path).read_text().replace(text, text.replace(name, f"{name}x")))
        command += ["--shadow-file", path, shadow]
        expected.add((path, f"{name}x"))
    command += ["anchor/documents", *MISSPELLINGS]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    errors = re.findall(r'(?m)^(\S+):\d+: error: .*(?:Extra|no) key "(\w+)"', output)
    assert set(errors) == expected, output


def test_the_generated_schemas_are_current():
    current = json.dumps(schemas.generate(), indent=1)  # The order of the fields counts too.
    stored = json.dumps([generated.SCHEMAS, generated.UNNAMED], indent=1)
    assert stored == current, "run python -m tests.docs.reference"
