"""The rule by which clients share a limit."""

from anchor.conventions.client_limits import Holdings, LimitUse, client_name


def take_all(holdings: Holdings, limit: int, client: str) -> int:
    while holdings.admits(limit, client):
        holdings.add(client)
    return holdings.held_by(client)


def test_a_leaking_client_gets_the_whole_limit_and_others_share_the_reserve() -> None:
    holdings = Holdings()
    assert take_all(holdings, 512, "leaker") == 512
    assert [take_all(holdings, 512, str(number)) for number in range(9)] == [8] * 8 + [0]
    holdings.remove("0", 8)
    assert not holdings.admits(512, "leaker")
    assert take_all(holdings, 512, "8") == 8


def test_the_report_names_the_largest_holder() -> None:
    holdings = Holdings()
    assert holdings.use("sessions", 10) == LimitUse("sessions", 10, 0, "", 0)
    holdings.add(client_name(None, "10.0.0.1"), 2)
    holdings.add(client_name("app", "10.0.0.1"), 5)
    assert not holdings.use("sessions", 10).is_nearly_reached
    holdings.add("10.0.0.1")
    use = holdings.use("sessions", 10)
    assert use.is_nearly_reached
    assert str(use) == "8 of 10 sessions are in use, and user app holds 5 of them"
