"""The check of an import's lines, before any of them is sent."""

import pytest

from anchor.cli.importer.validation import validate
from anchor.formats.text import ImportFormatError


@pytest.mark.parametrize("line", [b"A=1", b"a,1", b'"Key" : "a"', b'{"kvs": []}'])
def test_line_of_another_format_does_not_recommend_import(line):
    ending = "unlike the start of the file; import each format separately"
    with pytest.raises(ImportFormatError, match=f"^line 2: [^`]+, {ending}$"):
        validate([b'{"key": "a", "value": "1"}\n' + line + b"\n"], "line")
