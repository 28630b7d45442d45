"""A slow query of the history shows progress on a terminal, and stays on its node."""

import sys

import pytest

from anchor.cli.commands import dispatch
from anchor.cli.parse import parse_command_line
from tests.support.client.fakes import FakeNode, json_reply, problem

LISTING = json_reply({"entries": [{"key": "a", "key_encoding": "utf-8"}], "next": None})


def unfinished(progress):
    return json_reply({"entries": [], "next": "", "next_encoding": "utf-8", "progress": progress})


@pytest.fixture
def output_of(capsys, monkeypatch):
    def run(command, replies, *, is_terminal=True):
        monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
        with FakeNode(replies) as node, FakeNode() as other:
            words = [*command.split(), f"--endpoints={node.endpoint},{other.endpoint}"]
            assert dispatch.run(parse_command_line(words, {}, "anchor")) == 0
        assert (len(node.seen), other.seen) == (len(replies), [])
        return capsys.readouterr()

    return run


def test_ls_shows_how_much_of_the_history_was_read(output_of):
    replies = [unfinished(0.25), unfinished(0.5), LISTING, LISTING]
    output, errors = output_of("ls --revision 2", replies)
    assert output == "a\n"
    assert [line[-3:] for line in errors.split("\r")] == ["", "25%", "50%", "   ", ""]
    assert output_of("ls --revision 2", replies, is_terminal=False) == ("a\n", "")


def test_ls_works_although_the_request_for_progress_is_rejected(output_of):
    assert output_of("ls --revision 2", [problem(400, "bad_request"), LISTING]) == ("a\n", "")


def test_ls_uses_one_request_if_the_node_keeps_losing_its_progress(output_of):
    assert output_of("ls --revision 2", [unfinished(0.1)] * 11 + [LISTING]).out == "a\n"


def test_diff_shows_a_status_line_while_its_pages_are_empty(output_of):
    page = {"from": 2, "to": 9, "restricted": False, "differences": []}
    replies = [json_reply({**page, "next": cursor}) for cursor in ("a", "b", None)]
    errors = output_of("diff --from 2", replies).err
    assert errors.count("\rsearching the history") == 2
    assert errors.endswith(" \r")
    assert output_of("diff --from 2", replies[-1:]).err == ""
