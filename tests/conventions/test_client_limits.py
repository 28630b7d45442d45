"""The rule by which clients share a limit."""

from anchor.conventions.client_limits import ClientCounts, LimitUse, client_name


def take_all(counts: ClientCounts, limit: int, client: str) -> int:
    while counts.admits(limit, client):
        counts.add(client)
    return counts.held_by(client)


def test_a_leaking_client_gets_the_whole_limit_and_others_share_the_reserve() -> None:
    counts = ClientCounts()
    assert take_all(counts, 512, "leaker") == 512
    assert [take_all(counts, 512, str(number)) for number in range(9)] == [8] * 8 + [0]
    counts.remove("0", 8)
    assert not counts.admits(512, "leaker")
    assert take_all(counts, 512, "8") == 8


def test_the_report_names_the_largest_holder() -> None:
    counts = ClientCounts()
    assert counts.use("sessions", 10) == LimitUse("sessions", 10, 0, "", 0)
    counts.add(client_name(None, "10.0.0.1"), 2)
    counts.add(client_name("app", "10.0.0.1"), 5)
    assert not counts.use("sessions", 10).is_nearly_reached
    counts.add("10.0.0.1")
    use = counts.use("sessions", 10)
    assert use.is_nearly_reached
    assert str(use) == "8 of 10 sessions are in use, and user app holds 5 of them"
