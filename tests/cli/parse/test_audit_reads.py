"""The sources and values of ``--audit-reads``."""

import pytest

from anchor.cli.options.value_types import audited_prefixes
from anchor.cli.parse.parser import parse_command_line


def prefixes(*arguments, **environ):
    return parse_command_line(["--id=a", *arguments], environ, "anchor").settings.audit_reads


def test_every_source_takes_several_prefixes(tmp_path):
    file = tmp_path / "anchor.toml"
    file.write_text('audit-reads = ["a/", "b/"]')
    assert prefixes(f"--config={file}") == ("a/", "b/")
    assert prefixes("--audit-reads=a/", "--audit-reads=b/") == ("a/", "b/")
    assert prefixes(ANCHOR_AUDIT_READS="a/,b/") == ("a/", "b/")
    assert prefixes() == ()


@pytest.mark.parametrize("text", ["", ",", "secrets/*"])
def test_a_value_that_would_audit_nothing_is_refused(text):
    with pytest.raises(ValueError, match="expected prefixes"):
        audited_prefixes(text)
