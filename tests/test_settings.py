"""The settings, and address parsing."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.settings import (
    Settings,
    is_wildcard,
    join_address,
    parse_host,
    split_address,
)


def test_advertised_addresses_default_to_the_listen_address() -> None:
    plain = Settings("n", 9001, Path("d"), http_port=8001, host="::1")
    assert (plain.address, plain.http_address) == ("[::1]:9001", "[::1]:8001")
    assert plain.bind_address == "[::1]:9001"
    advertised = Settings("n", 9001, Path("d"), advertise="a:1", http_advertise="b:2")
    assert (advertised.address, advertised.http_address) == ("a:1", "b:2")


@pytest.mark.parametrize(
    ("address", "parts"),
    [
        ("localhost:9001", ("localhost", 9001)),
        ("10.0.0.1:65535", ("10.0.0.1", 65535)),
        ("[::1]:1", ("::1", 1)),
        ("[fe80::1%eth0]:9001", ("fe80::1%eth0", 9001)),
        ("node_1.example-host.com:80", ("node_1.example-host.com", 80)),
    ],
)
def test_split_and_join_address_round_trip(address: str, parts: tuple[str, int]) -> None:
    assert split_address(address) == parts
    assert join_address(*parts) == address


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("localhost", "has no port"),
        ("", "has no port"),
        (":9001", "the host is missing"),
        ("localhost:", "a port must be a number"),
        ("localhost:0", "a port must be a number"),
        ("localhost:65536", "a port must be a number"),
        ("localhost:+1", "a port must be a number"),
        ("localhost:\u0661\u0662", "a port must be a number"),
        ("::1:9001", "brackets"),
        ("[::1]", "has no port"),
        ("[::1:9001", "has no port"),
        ("[localhost]:9001", "only for IPv6 addresses"),
        ("[::g]:9001", "not an IP address"),
        ("300.1.1.1:9001", "not an IP address"),
        ("a b:9001", "not a valid host name"),
        ("-a:9001", "not a valid host name"),
        ("a/b:9001", "not a valid host name"),
        ("a\r\nX: y:9001", "brackets"),
        ("a\r\n:9001", "not a valid host name"),
        ("a..b:9001", "not a valid host name"),
        ("x" * 64 + ".example:9001", "not a valid host name"),
    ],
)
def test_invalid_address_is_rejected_with_the_reason(address: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        split_address(address)


@given(st.text(max_size=40))
def test_any_text_round_trips_or_raises_value_error(text: str) -> None:
    try:
        host, port = split_address(text)
    except ValueError:
        return
    assert split_address(join_address(host, port)) == (host, port)


def test_brackets_are_stripped_from_an_ipv6_host() -> None:
    assert parse_host("[::1]") == parse_host("::1") == "::1"


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "0:0:0:0:0:0:0:0"])  # noqa: S104 - not bound
def test_wildcard_is_recognized_in_any_spelling(host: str) -> None:
    assert is_wildcard(host)
    assert not is_wildcard("localhost")
    assert not is_wildcard("127.0.0.1")
