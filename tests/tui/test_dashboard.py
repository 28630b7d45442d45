"""Each key and command does what the help screen says, and typing suppresses shortcuts."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.tui.commands import COMMANDS
from anchor.tui.views.help import KEYS
from tests.tui import clusters
from tests.tui.drawing import Drawn
from tests.tui.store import Store

if TYPE_CHECKING:
    from collections.abc import Callable


TITLES = ("Cluster", "Node", "Events", "Keys", "Help", "Locks")


def keys_of_a_shop() -> Drawn:
    """Open the keys screen with a few keys, the cursor on the first that has a value."""
    store = Store(motto="lose a node", orders__1='{"paid": true}', orders__2="no JSON")
    return Drawn(store=store).type("", "f4")


def the_screens() -> None:
    """F1 to F6 open the screens in the order of the tabs."""
    for number, title in enumerate(TITLES, 1):
        assert Drawn().type("", f"f{number}").marked()[0] == f"F{number} {title}"


def a_node_by_its_number() -> None:
    """A digit selects that node on any screen."""
    assert Drawn().type("3").selected == "node3"
    assert "● node1" in Drawn().type("", "f2").type("1").text()


def a_node_after_the_other() -> None:
    """Tab and Shift-Tab cycle through the nodes."""
    dashboard = Drawn()
    seen = [dashboard.type("", key).selected for key in ("tab", "tab", "backtab", "backtab")]
    assert seen == ["node3", "node1", "node3", "node2"]


def a_command() -> None:
    """A command is typed in the last row."""
    dashboard = Drawn().type(":ls")
    assert dashboard.text().endswith(" :ls")
    assert "KEYS" in dashboard.type("", "enter").text()


def asking_now() -> None:
    """``r`` polls all nodes and reloads the keys."""
    dashboard = keys_of_a_shop()
    dashboard.store.put(b"zebra", "new")
    assert "zebra" not in dashboard.text()
    assert "zebra" in dashboard.type("r").text()
    assert dashboard.hurried == 1


def a_pause() -> None:
    """``p`` freezes the screen until the next ``p``."""
    dashboard = Drawn().type("p")
    dashboard.update(clusters.report(None, {"node1": 0}))
    assert "paused" in dashboard.text()
    assert "node2 leads" in dashboard.text()
    dashboard.type("p").update(clusters.report("node1", {"node1": 0}))
    assert "paused" not in dashboard.text()
    assert "node1 leads" in dashboard.text()


def this_page() -> None:
    assert "EVERYWHERE" in Drawn().type("?").text()


def back() -> None:
    """Esc returns to the first screen."""
    for key in ("f2", "f3", "f4", "f5", "f6"):
        assert Drawn().type("", key, "esc").marked()[0] == "F1 Cluster"


def quitting() -> None:
    assert Drawn().type("q").has_ended


def moving_down_and_up() -> None:
    """The cursor moves among members, events and keys."""
    assert [Drawn().type("", key).selected for key in ("j", "down")] == ["node3"] * 2
    assert [Drawn().type("", key).selected for key in ("k", "up")] == ["node1"] * 2
    assert "took a snapshot" in Drawn().type("", "f3", *"kkkkkk").marked()[1]
    assert "orders/" in keys_of_a_shop().type("j").marked()[1]


def moving_to_the_ends() -> None:
    assert [Drawn().type(keys).selected for keys in ("g", "G")] == ["node1", "node3"]
    assert "12:02:07" in Drawn().type("", "f3", "g").marked()[1]
    assert "12:03:52" in Drawn().type("", "f3", "g", "G").marked()[1]


def opening() -> None:
    """Enter opens a member or a prefix."""
    assert "MACHINE" in Drawn().type("", "enter").text()
    assert "orders/1" in keys_of_a_shop().type("j", "enter").text()


def filtering_and_finding() -> None:
    """Events are filtered by words, and keys by prefix."""
    filtered = Drawn().type("", "f3").type("/node3 snap", "enter").text()
    assert "1 of 7" in filtered
    assert "node2" not in filtered
    found = keys_of_a_shop().type("/mo", "enter").text()
    assert "motto" in found
    assert "orders" not in found


def looking_back() -> None:
    dashboard = keys_of_a_shop().hear("motto")
    dashboard.store.put(b"motto", "keep the data")
    assert "keep the data" in dashboard.hear("motto").text()
    assert dashboard.type("b").text().count("lose a node") == 2
    assert dashboard.type("a").text().count("lose a node") == 1


def forms_of_a_value() -> None:
    """``v`` cycles through JSON, text and hex."""
    dashboard = keys_of_a_shop().type("j", "enter")
    assert '"paid": true\n' in dashboard.text()
    assert '{"paid": true}' in dashboard.type("v").text()
    assert "7b 22 70" in dashboard.type("v").text()
    assert '"paid": true\n' in dashboard.type("v").text()


def editing() -> None:
    dashboard = keys_of_a_shop().type("e").type("never ", "ctrl-s")
    assert dashboard.store.entries[b"motto"].value == b"never lose a node"
    assert "Saved" in dashboard.text()


def deleting() -> None:
    """``d`` deletes only after confirmation."""
    dashboard = keys_of_a_shop().type("d").type("no", "enter")
    assert b"motto" in dashboard.store.entries
    dashboard.type("", "ctrl-u").type("yes", "enter")
    assert b"motto" not in dashboard.store.entries
    assert "motto is deleted" in dashboard.text()
    dashboard.type(":get orders/2", "enter").type("d").type("yes", "enter")
    assert b"orders/2" not in dashboard.store.entries


CHECKS: dict[str, Callable[[], None]] = {
    "F1 … F6": the_screens,
    "1 … 9": a_node_by_its_number,
    "Tab, Shift-Tab": a_node_after_the_other,
    ":": a_command,
    "r": asking_now,
    "p": a_pause,
    "?": this_page,
    "Esc": back,
    "q": quitting,
    "j k, ↓ ↑": moving_down_and_up,
    "g G": moving_to_the_ends,
    "Enter": opening,
    "/": filtering_and_finding,
    "b a": looking_back,
    "v": forms_of_a_value,
    "e": editing,
    "d": deleting,
}


@pytest.mark.parametrize("key", [key for key, meaning in KEYS if meaning])
def test_key_does_what_the_help_page_says(key: str) -> None:
    CHECKS[key]()


COMMANDED = {
    "get": (":get orders/1", "paid"),
    "put": (":put 'a key' 'a value'", "a key is stored at index 104"),
    "del": (":del motto", "motto is deleted"),
    "ls": (":ls orders/", "KEYS  orders/"),
    "member add": (":member add node4 h:7001", "node4 is a member"),
    "member remove": (":member remove node1", "Remove node1?"),
    "transfer": (":transfer node3", "node3 leads in term 8"),
    "snapshot": (":snapshot all.backup", "all.backup: all data"),
    "help": (":help", "EVERYWHERE"),
    "quit": (":quit", ""),
}


@pytest.mark.parametrize("name", COMMANDS)
def test_command_does_what_the_help_page_says(name: str) -> None:
    typed, answer = COMMANDED[name]
    dashboard = keys_of_a_shop().type(typed, "enter")
    assert answer in dashboard.text()
    assert dashboard.has_ended == (name == "quit")


def test_no_key_is_stolen_while_somebody_types() -> None:
    text = "q12:?/jkpr"
    assert Drawn().type(f":{text}").text().endswith(f":{text}")
    assert f"/{text}" in Drawn().type("", "f3").type(f"/{text}").text()
    dashboard = keys_of_a_shop().type("e").type(text, "ctrl-s")
    assert dashboard.store.entries[b"motto"].value == f"{text}lose a node".encode()


def test_a_member_is_removed_only_after_its_id_was_typed() -> None:
    dashboard = Drawn().type(":member remove node1", "enter")
    assert "After: 2 of 2 voters up, 2 needed, so that no more node may fail" in dashboard.text()
    dashboard.type("node2", "enter")
    assert not dashboard.store.done
    dashboard.type("", "ctrl-u").type("node1", "enter")
    assert dashboard.store.done == ["remove node1"]
    assert "Remove" not in Drawn().type(":member remove node1", "enter", "esc").text()


def test_read_only_lets_nothing_be_changed() -> None:
    store = Store(motto="lose a node")
    dashboard = Drawn(store=store, is_read_only=True)
    for name, command in COMMANDS.items():
        if command.writes:
            assert "--read-only" in dashboard.type(COMMANDED[name][0], "enter").text()
    for key in ("e", "d"):
        assert "--read-only" in dashboard.type("", "f4").type(key).text()
    assert store.entries[b"motto"].value == b"lose a node"
    assert not store.done


def test_a_value_that_somebody_changed_meanwhile_is_not_overwritten() -> None:
    dashboard = keys_of_a_shop().type("e").type("x")
    dashboard.store.put(b"motto", "theirs")
    assert "Another client changed it" in dashboard.type("", "ctrl-s").text()
    assert dashboard.store.entries[b"motto"].value == b"theirs"
    dashboard.type("", "ctrl-s")
    assert dashboard.store.entries[b"motto"].value == b"xlose a node"


def test_a_node_that_stops_with_the_dashboard_is_not_stopped_by_one_key() -> None:
    dashboard = Drawn()
    dashboard.stops = "node1"
    assert not dashboard.type("q").has_ended
    assert "node1 runs behind this dashboard" in dashboard.text()
    assert dashboard.type("stop", "enter").has_ended


def test_clicks_open_tabs_and_members() -> None:
    """The first click on a member selects it, and the second opens it."""
    dashboard = Drawn()
    row = next(y for y, line in enumerate(dashboard.text().splitlines()) if "● node3" in line)
    dashboard.click(10, row)
    assert dashboard.selected == "node3"
    dashboard.click(10, row)
    assert "MACHINE" in dashboard.text()
    dashboard.click(dashboard.text().splitlines()[0].index("Events"), 0)
    assert "EVENTS" in dashboard.text()


def test_keys_are_read_a_page_at_a_time() -> None:
    store = Store()
    for number in range(450):
        store.put(f"key{number:03}".encode(), "x")
    dashboard = Drawn(store=store).type("", "f4")
    seen = [dashboard.type("G").marked()[1].split()[0] for _ in range(3)]
    assert seen == ["key199", "key399", "key449"]


def test_tab_completes_commands_members_and_keys() -> None:
    """If there are several completions, they are listed."""
    assert Drawn().type(":me", "tab").text().endswith(":member")
    assert Drawn().type(":member remove n", "tab").text().endswith(":member remove node")
    dashboard = keys_of_a_shop().type(":get ord", "tab")
    assert dashboard.text().endswith(":get orders/")
    choices = dashboard.type("", "tab").text()
    assert "orders/1  orders/2" in choices


def test_commands_are_remembered() -> None:
    dashboard = Drawn().type(":get a", "enter").type(":get b", "enter").type(":", "up", "up")
    assert dashboard.text().endswith(":get a")
    assert dashboard.type("", "down").text().endswith(":get b")


@pytest.mark.parametrize(
    ("typed", "message"),
    [
        (":put a", "usage: put KEY VALUE"),
        (":nonsense", "nonsense: no such command; try help"),
        (":put 'a", "quotes come in pairs"),
        (":member remove nobody", "there is no such member"),
    ],
)
def test_a_mistaken_command_says_what_is_wrong(typed: str, answer: str) -> None:
    assert answer in Drawn().type(typed, "enter").text()


def test_what_a_node_refuses_is_shown() -> None:
    dashboard = keys_of_a_shop()
    dashboard.store.trouble = ValueError("no leader")
    assert "Failed: no leader" in dashboard.type(":put a b", "enter").text()
    assert "Not saved: no leader" in dashboard.type("e").type("x", "ctrl-s").text()
