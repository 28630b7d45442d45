"""The parsers for option values."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.cli.options import value_types


@pytest.mark.parametrize(
    ("text", "expected"),
    [("1s", 1000), ("1000ms", 1000), ("1000", 1000), ("1.5s", 1500), ("2 m", 120_000),
     ("0.25s", 250)],
)  # fmt: skip
def test_duration_has_a_unit_or_is_milliseconds(text: str, expected: int) -> None:
    assert value_types.milliseconds(1, 600_000)(text) == expected


def test_duration_without_a_unit_can_default_to_seconds() -> None:
    assert value_types.milliseconds(1, 600_000, default_unit_ms=1000)("3") == 3000


@pytest.mark.parametrize(
    "text", ["", "s", "-1", "1h", "1e3", "nan", "0.0001s", "9", "101", "1s1s", "0x10", "\u0661"]
)
def test_malformed_or_out_of_range_duration_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"duration|milliseconds"):
        value_types.milliseconds(10, 100)(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [("1MiB", 1 << 20), ("1mib", 1 << 20), ("512KiB", 512 << 10), ("64KB", 64_000),
     ("65536", 65536), ("1.5 MiB", 3 << 19), ("100B", 100)],
)  # fmt: skip
def test_size_has_a_unit_or_is_bytes(text: str, expected: int) -> None:
    assert value_types.byte_count(1, 3 << 20)(text) == expected


@pytest.mark.parametrize("text", ["", "1M", "-1", "0", "4MiB", "0.1", "1 TiB", "1e6"])
def test_malformed_or_out_of_range_size_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"size|bytes"):
        value_types.byte_count(1, 3 << 20)(text)


@pytest.mark.parametrize("text", ["node1", "a", "A.b_c-9", "x" * 64])
def test_valid_node_id_is_accepted(text: str) -> None:
    assert value_types.node_id(text) == text


@pytest.mark.parametrize("text", ["", "x" * 65, "a b", "a/b", "ä", "a\n", "\x00"])
def test_invalid_node_id_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="an ID must have"):
        value_types.node_id(text)


def test_address_list_drops_spaces_and_duplicates() -> None:
    assert value_types.addresses(" a:1, b:2 ,a:1,,[::1]:3") == ("a:1", "b:2", "[::1]:3")
    assert value_types.addresses("") == ()


def test_invalid_address_in_a_list_is_named() -> None:
    with pytest.raises(ValueError, match=r"^b: has no port"):
        value_types.addresses("a:1,b")


@pytest.mark.parametrize(
    ("text", "expected"),
    [("host", "host"), ("host:1", "host:1"), ("[::1]:1", "[::1]:1"), ("[::1]", "::1"),
     ("::1", "::1"), ("10.0.0.1", "10.0.0.1")],
)  # fmt: skip
def test_advertised_address_may_omit_the_port(text: str, expected: str) -> None:
    assert value_types.advertised(text) == expected


@pytest.mark.parametrize(
    "text",
    ["0.0.0.0", "0.0.0.0:9001", "::", "[::]:9001", "", "a:b", "a:0"],  # noqa: S104 - not bound
)
def test_wildcard_or_malformed_advertised_address_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"wildcard|port|host|address"):
        value_types.advertised(text)


@pytest.mark.parametrize(
    ("text", "origins"),
    [
        ("https://Tools.example.com/, http://a:80", ("https://tools.example.com", "http://a")),
        ("http://[::1]:3000,http://[::1]", ("http://[::1]:3000", "http://[::1]")),
        ("http://a:443,chrome-extension://abcdef", ("http://a:443", "chrome-extension://abcdef")),
    ],
)
def test_origins_are_normalized_as_browsers_send_them(text: str, origins: tuple[str, ...]) -> None:
    assert value_types.origins(text) == origins


@pytest.mark.parametrize(
    "text",
    ["*", "null", "a.example", "https://", "https://a/b", "https://u@a", "http://a:b", "//a"],
)
def test_invalid_or_wildcard_origin_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"\w"):
        value_types.origins(text)


def test_endpoints_may_be_urls() -> None:
    assert value_types.endpoints("http://a:1/, b:2, https://c:3") == (
        "http://a:1",
        "b:2",
        "https://c:3",
    )
    with pytest.raises(ValueError, match="only http and https"):
        value_types.endpoints("ftp://a:1")
    with pytest.raises(ValueError, match="no endpoint specified"):
        value_types.endpoints(",")


def test_path_expands_the_home_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    """A shell does not expand ``--dir=~/x``."""
    monkeypatch.setenv("HOME", "/home/alice")
    assert value_types.path("~/x") == Path("/home/alice/x")
    for text in ("", "a\0b", "~no-such-user-here/x"):
        with pytest.raises(ValueError, match="path"):
            value_types.path(text)


@given(st.text(max_size=200))
def test_printable_text_is_one_encodable_line(text: str) -> None:
    shown = value_types.printable(text)
    shown.encode()
    assert len(shown.splitlines()) <= 1
    assert not any(ord(character) < 32 or 0x7F <= ord(character) < 0xA0 for character in shown)


def test_printable_escapes_and_truncates() -> None:
    assert value_types.printable("a\r\n\x1b[31m\x00\u202e\udcff") == r"a\r\n\x1b[31m\x00\u202e\xff"
    assert value_types.printable("x" * 100, 5) == "xxxx…"


def test_rate_is_a_size_or_zero() -> None:
    """Below the minimum, one chunk would take so long that the transfer would time out."""
    rate = value_types.byte_rate(128 << 10, 1 << 30)
    assert (rate("0"), rate("10MB"), rate("128KiB")) == (0, 10_000_000, 128 << 10)
    for text in ("1", "127KiB", "2GiB", "fast"):
        with pytest.raises(ValueError, match=r"bytes|size"):
            rate(text)
