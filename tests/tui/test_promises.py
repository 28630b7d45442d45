"""A paste is text, typed text is not lost, and a confirmation or a result tells the truth."""

from __future__ import annotations

import pytest

from anchor.client import CommitUnknown
from anchor.tui.paste import END, START, Paste, is_paste
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard


def pasted(text):
    return Paste(START + text + END)


def on_key(value="old", key="a"):
    return FakeDashboard(store=FakeClient(**{key: value})).type("", "f4")


def stored(dashboard):
    return {key.decode(): each.value.decode() for key, each in dashboard.store.entries.items()}


@pytest.mark.parametrize("text", ["a\r", "\ra", "a\tb", "\x1b[31mred\x13\rq", f"{START}\r{END}"])
def test_different_characters_at_once_are_a_paste(text):
    assert is_paste(list(map(ord, text)))


@pytest.mark.parametrize("text", ["", "\r", "j" * 30, "ab\x7f\r", "\x1bq"])
def test_a_held_key_and_hasty_corrections_are_no_paste(text):
    assert not is_paste(list(map(ord, text)))


@pytest.mark.parametrize("key", [-300, -203, *b"\x13\x17\x1b\x7f\t"])
def test_a_line_that_a_slow_link_has_held_back_keeps_its_editing_keys(key):
    assert not is_paste([*b"put app/pool 200", key])
    assert is_paste([*b"first line\rsecond", key, *b"\r"])


def test_a_filter_that_a_slow_link_has_held_back_works():
    dashboard = FakeDashboard(store=FakeClient(prod="1", staging="2")).type("", "f4")
    shown = dashboard.type("", Paste("/stag")).text()
    assert ("staging" in shown, "prod" in shown) == (True, False)


@pytest.mark.parametrize("text", ['{"a": "b\\n"}', "it's\n:del a\nq\n", "enter", ""])
def test_put_stores_a_pasted_value_as_it_is_and_only_on_enter(text):
    dashboard = on_key().type(":put 'a' ", pasted(text))
    assert (stored(dashboard), dashboard.has_ended) == ({"a": "old"}, False)
    assert stored(dashboard.type("", "enter")) == {"a": text}


def test_a_pasted_command_waits_for_enter():
    dashboard = on_key().type("", pasted(":del a\n"))
    assert stored(dashboard) == {"a": "old"}
    assert stored(dashboard.type("", "enter")) == {}


@pytest.mark.parametrize("screen", [f"f{number}" for number in range(1, 9)])
@pytest.mark.parametrize("opener", ["", "/", ":", "d", "e"])
def test_a_paste_changes_nothing_anywhere(screen, opener):
    dashboard = on_key().type("", screen).type(opener, pasted("yes\n"), pasted("q"))
    assert (stored(dashboard), dashboard.has_ended) == ({"a": "old"}, False)


def test_the_field_keeps_pasted_lines():
    assert stored(on_key().type("e", pasted("1\n2"), "ctrl-s")) == {"a": "old1\n2"}


@pytest.mark.parametrize(
    "keys", [("up", "down"), ("esc", ":", "up"), ("up", "esc", ":", "up", "up")]
)
def test_a_line_that_was_not_run_can_be_brought_back(keys):
    dashboard = on_key().type(":ls", "enter").type(":put a new", *keys, "enter")
    assert stored(dashboard) == {"a": "new"}


def test_a_click_does_not_leave_the_field():
    dashboard = on_key().type("ex")
    dashboard.click(3, 0)
    assert "oldx" in dashboard.text()


def test_a_save_that_is_under_way_cannot_seem_canceled(monkeypatch):
    dashboard, waiting = on_key().type("ex"), []
    with monkeypatch.context() as patch:
        patch.setattr(dashboard.tasks, "run", lambda *task, **_: waiting.append(task))
        assert "cannot be canceled" in dashboard.type("", "ctrl-s", "ctrl-s", "esc").text()
    [task] = waiting
    dashboard.tasks.run(*task)
    assert "Saved at revision" in dashboard.text()


def test_a_conflict_shows_the_value_that_would_be_overwritten():
    dashboard = on_key().type("ex")
    dashboard.store.put(b"a", "theirs")
    assert "theirs" in dashboard.type("", "ctrl-s").text()


def test_a_confirmation_shows_a_long_key_whole():
    shown = on_key(key="k" * 150 + "!").type("d").text(40, 20).partition("Delete")[2]
    assert "k" * 150 + "!?" in "".join(shown.split())


@pytest.mark.parametrize("is_applied", [True, False])
@pytest.mark.parametrize(
    ("method", "keys"),
    [
        ("put", [*":put a new", "enter"]),
        ("delete_key", [*":del a", "enter"]),
        ("delete_key", [*"dyes", "enter"]),
        ("save", [*"ex", "ctrl-s"]),
    ],
)
def test_the_outcome_of_a_lost_response_is_found_out(method, keys, is_applied, monkeypatch):
    dashboard = on_key()
    write = getattr(dashboard.store, method)

    def lose_response(*arguments):
        if is_applied:
            write(*arguments)
        raise CommitUnknown("timed out")

    monkeypatch.setattr(dashboard.store, method, lose_response)
    expected = "The response was lost, but a" if is_applied else "may have happened, but a does not"
    assert expected in dashboard.type("", *keys).text()
    assert "Nothing was changed" not in dashboard.type("", "esc", *"yes", "enter").text()
