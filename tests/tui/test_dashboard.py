"""Each key and command does what the help screen says, and typing suppresses shortcuts."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from anchor.tui.commands import COMMANDS
from anchor.tui.views.help import KEYS
from tests.tui import clusters
from tests.tui.fake_client import FakeClient
from tests.tui.fake_dashboard import FakeDashboard

TITLES = ("Cluster", "Node", "Events", "Keys", "Help", "Locks", "Diagnose", "Services")


def sample_keys() -> FakeDashboard:
    """Open the keys screen with a few keys, the cursor on the first that has a value."""
    store = FakeClient(motto="lose a node", orders__1='{"paid": true}', orders__2="no JSON")
    return FakeDashboard(store=store).type("", "f4")


def check_function_keys() -> None:
    """F1 to F8 open the same screens as in every release."""
    for number, title in enumerate(TITLES, 1):
        key = "?" if title == "Help" else f"F{number}"
        assert FakeDashboard().type("", f"f{number}").marked()[0] == f"{key} {title}"


def check_select_by_number() -> None:
    """A digit selects that node on any screen."""
    assert FakeDashboard().type("3").selected == "node3"
    assert "● node1" in FakeDashboard().type("", "f2").type("1").text()


def check_cycle_nodes() -> None:
    """Tab and Shift-Tab cycle through the nodes."""
    dashboard = FakeDashboard()
    seen = [dashboard.type("", key).selected for key in ("tab", "tab", "backtab", "backtab")]
    assert seen == ["node3", "node1", "node3", "node2"]


def check_prompt() -> None:
    """A command is typed in the last row."""
    dashboard = FakeDashboard().type(":ls")
    assert dashboard.text().endswith(" :ls")
    assert "KEYS" in dashboard.type("", "enter").text()


def check_refresh() -> None:
    """``r`` polls all nodes and reloads the keys."""
    dashboard = sample_keys()
    dashboard.store.put(b"zebra", "new")
    assert "zebra" not in dashboard.text()
    assert "zebra" in dashboard.type("r").text()
    assert dashboard.poll_count == 1


def check_pause() -> None:
    """``p`` freezes the screen until the next ``p``."""
    dashboard = FakeDashboard().type("p")
    dashboard.update(clusters.view_model(None, {"node1": 0}))
    assert "paused" in dashboard.text()
    assert "node2 leads" in dashboard.text()
    dashboard.type("p").update(clusters.view_model("node1", {"node1": 0}))
    assert "paused" not in dashboard.text()
    assert "node1 leads" in dashboard.text()


def check_help() -> None:
    """Esc leaves it for the screen from which it was opened."""
    dashboard = FakeDashboard()
    dashboard.press("f3")
    before = dashboard.text()
    for key in ("?", "?", "esc"):
        dashboard.press(key)
    assert dashboard.text() == before != FakeDashboard().text()
    assert "EVERYWHERE" in FakeDashboard().type("?").text()


def check_escape() -> None:
    """Esc returns to the first screen."""
    for key in ("f2", "f3", "f4", "f5", "f6", "f7"):
        assert FakeDashboard().type("", key, "esc").marked()[0] == "F1 Cluster"


def check_quit() -> None:
    assert FakeDashboard().type("q").has_ended


def check_move() -> None:
    """The cursor moves among members, events and keys."""
    assert [FakeDashboard().type("", key).selected for key in ("j", "down")] == ["node3"] * 2
    assert [FakeDashboard().type("", key).selected for key in ("k", "up")] == ["node1"] * 2
    assert "took a snapshot" in FakeDashboard().type("", "f3", *"kkkkkk").marked()[1]
    assert "orders/" in sample_keys().type("j").marked()[1]


def check_jump() -> None:
    assert [FakeDashboard().type(keys).selected for keys in ("g", "G")] == ["node1", "node3"]
    assert "12:02:07" in FakeDashboard().type("", "f3", "g").marked()[1]
    assert "12:03:52" in FakeDashboard().type("", "f3", "g", "G").marked()[1]


def check_open() -> None:
    """Enter opens a member or a prefix."""
    assert "MACHINE" in FakeDashboard().type("", "enter").text()
    assert "orders/1" in sample_keys().type("j", "enter").text()


def check_filter() -> None:
    """Events are filtered by words, and keys by a part of their name."""
    filtered = FakeDashboard().type("", "f3").type("/node3 snap", "enter").text()
    assert "1 of 7" in filtered
    assert "node2" not in filtered
    found = sample_keys().type("/mo", "enter").text()
    assert "motto" in found
    assert "orders" not in found


def check_history() -> None:
    dashboard = sample_keys().keys_changed("motto")
    dashboard.store.put(b"motto", "keep the data")
    assert "keep the data" in dashboard.keys_changed("motto").text()
    assert dashboard.type("b").text().count("lose a node") == 2
    assert dashboard.type("a").text().count("lose a node") == 1


def check_formats() -> None:
    """``v`` cycles through JSON, text and hex."""
    dashboard = sample_keys().type("j", "enter")
    assert '"paid": true\n' in dashboard.text()
    assert '{"paid": true}' in dashboard.type("v").text()
    assert "7b 22 70" in dashboard.type("v").text()
    assert '"paid": true\n' in dashboard.type("v").text()


def check_edit() -> None:
    dashboard = sample_keys().type("e").type(" safely", "ctrl-s")
    assert dashboard.store.entries[b"motto"].value == b"lose a node safely"
    assert "Saved" in dashboard.text()
    assert sample_keys().type("E").edit_request == (b"motto", b"lose a node", b"lose a node")


def check_delete() -> None:
    """``d`` deletes only after confirmation."""
    dashboard = sample_keys().type("d").type("no", "enter")
    assert b"motto" in dashboard.store.entries
    dashboard.type("", "ctrl-u").type("yes", "enter")
    assert b"motto" not in dashboard.store.entries
    assert f"motto is deleted at revision {dashboard.store.revision}" in dashboard.text()
    dashboard.type(":get orders/2", "enter").type("d").type("yes", "enter")
    assert b"orders/2" not in dashboard.store.entries


def check_diagnostics() -> None:
    dashboard = FakeDashboard().type("", "f7", "left")
    names = [dashboard.type("", "right").marked()[1] for _ in range(5)]
    assert names == ["doctor", "du", "top", "slow", "bench"]


CHECKS: dict[str, Callable[[], None]] = {
    "F1 … F8": check_function_keys,
    "1 … 9": check_select_by_number,
    "Tab, Shift-Tab": check_cycle_nodes,
    ":": check_prompt,
    "r": check_refresh,
    "p": check_pause,
    "?, F5": check_help,
    "Esc": check_escape,
    "q": check_quit,
    "j k, ↓ ↑": check_move,
    "g G": check_jump,
    "Enter": check_open,
    "/": check_filter,
    "b a": check_history,
    "v": check_formats,
    "e E": check_edit,
    "d": check_delete,
    "← →": check_diagnostics,
}


@pytest.mark.system
@pytest.mark.parametrize("key", [key for key, action in KEYS if action])
def test_key_does_what_the_help_page_says(key: str) -> None:
    CHECKS[key]()


COMMAND_EXAMPLES = {
    "get": (":get orders/1", "paid"),
    "put": (":put 'a key' 'a value'", "a key is stored at revision 5"),
    "del": (":del motto", "motto is deleted"),
    "ls": (":ls orders/", "KEYS  orders/"),
    "member add": (":member add node4 h:7001", "node4 is a member"),
    "member remove": (":member remove node1", "Remove node1?"),
    "transfer": (":transfer node3", "node3 leads in term 8"),
    "snapshot": (":snapshot all.backup", "all.backup: all data"),
    "doctor": (":doctor", "1 failure, 1 warning, 1 passed"),
    "du": (":du /registry/", "/registry/pods/"),
    "top": (":top", "Ranked by requests"),
    "slow": (":slow", "PUT /kv/config/db"),
    "bench": (":bench", "Enter runs it"),
    "cluster": (":cluster", "voters up"),
    "node": (":node", "MACHINE"),
    "events": (":events", "EVENTS"),
    "keys": (":keys", "KEYS"),
    "locks": (":locks", "LOCKS"),
    "jobs": (":jobs", "JOBS"),
    "diagnose": (":diagnose", "1 failure, 1 warning, 1 passed"),
    "services": (":services", "SERVICES AND ROLLOUTS"),
    "rollouts": (":rollouts", "SERVICES AND ROLLOUTS"),
    "help": (":help", "EVERYWHERE"),
    "quit": (":quit", ""),
}


@pytest.mark.costly
@pytest.mark.parametrize("name", COMMANDS)
def test_command_does_what_the_help_page_says(name: str) -> None:
    typed, message = COMMAND_EXAMPLES[name]
    dashboard = sample_keys().type(typed, "enter")
    assert message in dashboard.text()
    assert dashboard.has_ended == (name == "quit")


@pytest.mark.system
def test_shortcuts_are_disabled_in_the_prompt_a_filter_and_the_editor() -> None:
    text = "q12:?/jkpr"
    assert FakeDashboard().type(f":{text}").text().endswith(f":{text}")
    assert f"/{text}" in FakeDashboard().type("", "f3").type(f"/{text}").text()
    dashboard = sample_keys().type("e").type(text, "ctrl-s")
    assert dashboard.store.entries[b"motto"].value == f"lose a node{text}".encode()


@pytest.mark.system
def test_removing_a_member_shows_the_quorum_and_requires_typing_its_id() -> None:
    dashboard = FakeDashboard().type(":member remove node1", "enter")
    assert "After: 2 of 2 voters up, 2 needed, so one more failure stops writes" in dashboard.text()
    dashboard.type("node2", "enter")
    assert not dashboard.store.membership_calls
    dashboard.type("", "ctrl-u").type("node1", "enter")
    assert dashboard.store.membership_calls == ["remove node1"]
    assert "Remove" not in FakeDashboard().type(":member remove node1", "enter", "esc").text()


@pytest.mark.system
def test_read_only_blocks_every_changing_key_and_command() -> None:
    store = FakeClient(motto="lose a node")
    dashboard = FakeDashboard(store=store, is_read_only=True)
    for name, command in COMMANDS.items():
        if command.writes:
            assert "--read-only" in dashboard.type(COMMAND_EXAMPLES[name][0], "enter").text()
    for key in ("e", "d"):
        assert "--read-only" in dashboard.type("", "f4").type(key).text()
    assert store.entries[b"motto"].value == b"lose a node"
    assert not store.membership_calls


@pytest.mark.costly
@pytest.mark.parametrize("title", TITLES)
def test_the_title_of_each_screen_is_a_command_that_opens_it(title: str) -> None:
    assert title in FakeDashboard().type(f":{title.lower()}", "enter").marked()[0]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("key", "value", "typed", "warning"),
    [
        ("a.json", "{}", "x", "no longer valid JSON: line 1"),
        ("a.yaml", "a: 1", ":", "no longer valid YAML"),
        ("a.toml", "a = 1", "[", "no longer valid TOML"),
        ("port", "80", "x", "no longer a number"),
        ("flag", "true", "x", "no longer true or false"),
        ("motto", "text", "ctrl-u", "now empty"),
    ],
)
def test_the_editor_asks_before_it_saves_a_likely_mistake(key, value, typed, warning) -> None:
    dashboard = FakeDashboard(store=FakeClient(**{key: value})).type("", "f4")
    assert warning in dashboard.type("e", typed, "ctrl-s").text(80, 24)
    assert "editing" in dashboard.type("", "esc").text()
    assert dashboard.store.revision == 2
    assert "Saved at revision 3" in dashboard.type("", "ctrl-s").type("yes", "enter").text()


def test_the_field_keeps_the_line_ending_and_asks_before_it_discards_a_change() -> None:
    dashboard = FakeDashboard(store=FakeClient(a="port=80\r\n")).type("", "f4")
    assert "Discard your changes?" in dashboard.type("e", "8", "0", "enter", "esc").text()
    dashboard.type("", "esc", "ctrl-s")
    assert "editing" not in dashboard.type("ex", "esc").type("yes", "enter").text()
    assert dashboard.store.entries[b"a"].value == b"port=8080\r\n"


@pytest.mark.costly
@pytest.mark.parametrize("value", [b"a\nb", b"a\tb", b"a\rb", b"\xff"])
@pytest.mark.parametrize("is_read_only", [False, True])
def test_other_values_than_a_printable_line_open_the_users_editor(value, is_read_only) -> None:
    dashboard = FakeDashboard(is_read_only=is_read_only)
    dashboard.store.put(b"a", value)
    request = dashboard.type("", "f4", "e").edit_request
    assert request == (None if is_read_only else (b"a", value, value))


def test_a_valid_edit_is_saved_at_once_and_an_unchanged_value_is_not_written() -> None:
    dashboard = FakeDashboard(store=FakeClient(port="80")).type("", "f4")
    dashboard.store.revision = 1233
    assert "editing" not in dashboard.type("e", "ctrl-s").text()
    assert "Saved at revision 1234" in dashboard.type("e80", "ctrl-s").text()


def test_a_search_finds_keys_at_any_depth_and_follows_changes() -> None:
    store = FakeClient(web__db__host="db1", web__db__port="1")
    dashboard = FakeDashboard(store=store).type("", "f4").type("/host", "enter")
    assert "web/db/host" in dashboard.marked()[1]
    assert "port" not in dashboard.text()
    store.put(b"api/host", "x")
    assert "api/host" in dashboard.keys_changed("api/host").text()
    assert "▸ web/" in dashboard.type("", "esc").text()


def test_a_long_search_continues_after_empty_pages_and_is_repeated_only_on_request() -> None:
    store = FakeClient(a="1", b="1", web__host="db1")
    store.search_keys = 1
    dashboard = FakeDashboard(store=store).type("", "f4").type("/host", "enter")
    store.put(b"a/host", "x")
    text = dashboard.keys_changed().text()
    assert ("web/host" in text, "a/host" in text) == (True, False)
    assert "a/host" in dashboard.type("r").text()


def test_a_concurrently_changed_value_is_overwritten_only_on_the_second_save() -> None:
    dashboard = sample_keys().type("e").type("x")
    dashboard.store.put(b"motto", "theirs")
    assert "Another client changed it" in dashboard.type("", "ctrl-s").text()
    assert dashboard.store.entries[b"motto"].value == b"theirs"
    dashboard.type("", "ctrl-s")
    assert dashboard.store.entries[b"motto"].value == b"lose a nodex"


def test_quitting_needs_confirmation_if_it_would_stop_a_node() -> None:
    dashboard = FakeDashboard()
    dashboard.hosted_node_id = "node1"
    assert not dashboard.type("q").has_ended
    assert "node1 runs behind this dashboard" in dashboard.text()
    assert dashboard.type("stop", "enter").has_ended


def test_clicks_open_tabs_and_members() -> None:
    """The first click on a member selects it, and the second opens it."""
    dashboard = FakeDashboard()
    row = next(y for y, line in enumerate(dashboard.text().splitlines()) if "● node3" in line)
    dashboard.click(10, row)
    assert dashboard.selected == "node3"
    dashboard.click(10, row)
    assert "MACHINE" in dashboard.text()
    dashboard.click(dashboard.text().splitlines()[0].index("Events"), 0)
    assert "EVENTS" in dashboard.text()


def test_keys_are_loaded_a_page_at_a_time_as_the_cursor_moves() -> None:
    store = FakeClient()
    for number in range(450):
        store.put(f"key{number:03}".encode(), "x")
    dashboard = FakeDashboard(store=store).type("", "f4")
    seen = [dashboard.type("G").marked()[1].split()[0] for _ in range(3)]
    assert seen == ["key199", "key399", "key449"]


@pytest.mark.system
def test_tab_completes_commands_members_and_keys() -> None:
    """If there are several completions, they are listed."""
    assert FakeDashboard().type(":me", "tab").text().endswith(":member")
    assert FakeDashboard().type(":member remove n", "tab").text().endswith(":member remove node")
    dashboard = sample_keys().type(":get ord", "tab")
    assert dashboard.text().endswith(":get orders/")
    choices = dashboard.type("", "tab").text()
    assert "orders/1  orders/2" in choices


def test_arrow_keys_recall_earlier_commands() -> None:
    dashboard = (
        FakeDashboard().type(":get a", "enter").type(":get b", "enter").type(":", "up", "up")
    )
    assert dashboard.text().endswith(":get a")
    assert dashboard.type("", "down").text().endswith(":get b")


@pytest.mark.costly
@pytest.mark.parametrize(
    ("typed", "message"),
    [
        (":put a", "usage: put KEY VALUE"),
        (":nonsense", "nonsense: no such command; try help"),
        (":put 'a", "quotes come in pairs"),
        (":member remove nobody", "there is no such member"),
    ],
)
def test_an_invalid_command_shows_an_error(typed: str, message: str) -> None:
    assert message in FakeDashboard().type(typed, "enter").text()


def test_errors_from_the_node_are_shown() -> None:
    dashboard = sample_keys()
    dashboard.store.error = ValueError("no leader")
    assert "Failed: no leader" in dashboard.type(":put a b", "enter").text()
    assert "Not saved: no leader" in dashboard.type("e").type("x", "ctrl-s").text()


def test_the_empty_prompt_suggests_commands() -> None:
    dashboard = FakeDashboard().type(":")
    assert dashboard.text(80, 24).splitlines()[-2].rstrip().endswith("Tab completes")
    assert "Tab completes" not in dashboard.type("g").text()
