"""The history pane, which lists a key's earlier versions."""

from __future__ import annotations

from anchor.tui.model.key_history import KEPT_BYTES, PAGE_STAGES
from anchor.tui.model.revision_times import Ages
from anchor.tui.widgets.text import UNKNOWN
from tests.tui.drawing import Drawn
from tests.tui.store import Store


def read(store: Store, *values: str | None) -> Drawn:
    """Write these values to the key ``a`` (None deletes it), then open the key."""
    for value in values:
        if value is None:
            store.delete(b"a")
        else:
            store.put(b"a", value)
    return Drawn(store=store).type(":get a", "enter").hear("other")


def before(dashboard: Drawn) -> list[str]:
    """Return the rows of the history pane."""
    lines = dashboard.text().partition("BEFORE")[2].splitlines()
    return [" ".join(line[50:].split()) for line in lines[1:-2] if line[50:].strip()]


def test_earlier_values_are_listed_with_their_revisions() -> None:
    dashboard = read(Store(), "one", "two", None, "three\nlines", "now")
    assert "created at 5" in " ".join(dashboard.text().split())
    assert before(dashboard) == [
        "5 three lines", "4 deleted", "3 two", "2 one", "there was no such key",
    ]  # fmt: skip
    assert "Before that there was no such key" in dashboard.type("bbbbb").text()


def test_the_long_revisions_after_a_restore_are_shown_whole() -> None:
    store = Store()
    store.revision = store.oldest_revision = 219_961_644_053_740
    lines = read(store, "one", "two").text().splitlines()
    assert any("revision 219,961,644,053,742" in line for line in lines)
    assert any("created at 219,961,644,053,741" in line for line in lines)


def test_an_earlier_value_is_looked_at_and_can_come_back() -> None:
    """Also for a deleted key."""
    store = Store()
    dashboard = read(store, '{"is": 1}', None, "x")
    assert "as of revision 3" in dashboard.type("b").text()
    assert '"is": 1\n' in dashboard.type("b").text()
    assert "revision 4" in dashboard.type("", "esc").text()
    store.delete(b"a")
    dashboard.hear("a")
    assert "deleted at revision 5" in dashboard.text()
    dashboard.type("bbb").type("e", "ctrl-s")
    assert store.entries[b"a"].value == b'{"is": 1}'


def test_a_save_does_not_take_the_place_of_what_nobody_has_seen() -> None:
    """The list also stays in place while an earlier version is selected."""
    store = Store()
    dashboard = read(store, "one", "two", "three").type("b")
    store.put(b"a", "theirs")
    assert before(dashboard.hear("a"))[0] == "3 two"
    assert "Another client changed it" in dashboard.type("e", "ctrl-s").text()
    assert store.entries[b"a"].value == b"theirs"
    assert before(dashboard.type("", "esc").hear("other"))[:2] == ["4 three", "3 two"]


def test_thousands_of_large_values_are_read_a_few_at_a_time() -> None:
    store = Store()
    for number in range(100):
        store.put(b"a", f"{number} {'x' * 2 * KEPT_BYTES} the end of {number}")
    dashboard = read(store)
    assert store.asked < 3 * PAGE_STAGES
    dashboard.type("b" * 99).type("", "G")
    assert "the end of 0" in " ".join(dashboard.text().replace("\n", "").split())
    asked = store.asked
    store.put(b"a", "x" * (1 << 20))
    store.put(b"a", "x" * (1 << 20))
    dashboard.type("", "esc").hear("a")
    assert store.asked - asked < 3 * PAGE_STAGES


def test_what_is_forgotten_is_said_to_be() -> None:
    store = Store()
    for value in "123456":
        store.put(b"a", value)
    store.oldest_revision = 5
    dashboard = read(store)
    assert before(dashboard) == ["6 5", "5 4", "history is compacted"]
    assert "Before that history is compacted" in dashboard.type("bbb").text()


def test_a_key_that_is_not_there_has_a_past() -> None:
    store = Store()
    dashboard = read(store, "long ago", None, "lost", None)
    assert "deleted at revision 5" in dashboard.text()
    assert before(dashboard) == ["4 lost", "3 deleted", "2 long ago", "there was no such key"]
    store.put(b"a", "again")
    assert before(dashboard.hear("a"))[:2] == ["5 deleted", "4 lost"]
    store.delete(b"a")
    store.put(b"a", "and again")
    assert before(dashboard.hear())[:3] == ["7 1 s deleted", "6 2 s again", f"5 {UNKNOWN} deleted"]
    assert "BEFORE there was no such key" in " ".join(read(Store()).text().split())


def test_a_cluster_without_revisions_is_shown_as_before() -> None:
    store = Store()
    store.put(b"a", "one")
    store.put(b"a", "two")
    dashboard = Drawn(store=store).type(":get a", "enter")
    asked = store.asked
    shown = dashboard.text()
    assert "BEFORE" not in shown
    assert "revision" not in shown
    assert dashboard.type("b").text() == shown
    assert store.asked == asked


def test_the_age_of_a_revision_is_known_if_it_was_seen() -> None:
    ages = Ages()
    for revision, now in ((10, 100.0), (10, 105.0), (12, 107.0), (13, 107.5), (50, 300.0)):
        ages.note(revision, now)
    assert [ages.of(revision, 310.0) for revision in (9, 10, 11, 12, 13, 20, 50, 51)] == [
        None, None, 203.0, 203.0, 203.0, None, None, None,
    ]  # fmt: skip
