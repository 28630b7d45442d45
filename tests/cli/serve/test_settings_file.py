"""Editing the TOML settings file."""

from __future__ import annotations

import pytest

from anchor.cli.serve.settings_file import Setting, apply_changes, differences, parse_settings

FILE = """\
# of the hall below
peers = [
    "host1:7001",  # upstairs
    "host2:7001",
]
port = 7001            # for the other nodes
log-level = 'debug'
"""


def test_comments_are_preserved_and_new_settings_are_appended() -> None:
    after = apply_changes(FILE, {"port": 9001, "id": 'a "b" \\1', "learner": True})
    expected = FILE.replace("port = 7001 ", "port = 9001 ")
    assert after == f'{expected}id = "a \\"b\\" \\\\1"\nlearner = true\n'
    assert differences(parse_settings(FILE), parse_settings(after)) == [
        "port = 9001, was 7001", 'id = "a \\"b\\" \\\\1"', "learner = true",
    ]  # fmt: skip
    assert apply_changes(after, {"port": 9001}) == after


@pytest.mark.parametrize(
    "text",
    [
        FILE,
        'PORT = 1\nANCHOR_PEERS = ["a:1"]\n',
        'port = """\n7001"""\npeers = ["a]b"]\n',
        "port=1\npeers=[]",
        "port = 1\r\n",
        "",
    ],
)
def test_changes_apply_to_any_toml_syntax(text: str) -> None:
    """The whole file is rewritten if necessary."""
    changes: dict[str, Setting] = {"port": 7002, "peers": ["c:1", "d:1"]}
    assert parse_settings(apply_changes(text, changes)) == {**parse_settings(text), **changes}
