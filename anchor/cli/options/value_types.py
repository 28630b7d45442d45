"""Parsers for option values, one per type.

Each takes the raw text and raises ``ValueError`` with a message that the caller prefixes with the
flag, variable or key.
"""

from __future__ import annotations

import os
import re
import shlex
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.conventions.addresses import (
    is_wildcard,
    join_address,
    parse_host,
    parse_port,
    split_address,
)
from anchor.conventions.defaults import S3_SCHEME
from anchor.conventions.durations import parse_milliseconds
from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.conventions.text import printable
from anchor.conventions.units import format_exact_duration
from anchor.security.names import NAME_RULE, canonical_host, is_valid_name

if TYPE_CHECKING:
    from collections.abc import Callable

_BYTE_UNITS = {"": 1, "b": 1, "kb": 10**3, "kib": 1 << 10, "mb": 10**6, "mib": 1 << 20}
_BYTE_UNITS |= {"gb": 10**9, "gib": 1 << 30}


def no_warning(_text: str) -> str:
    """Return no warning; the default of ``Option.warning_for``."""
    return ""


def missing_unit_warning(numbers: range, unit: str, likely_unit: str) -> Callable[[str], str]:
    """Return a function that warns when a number without a unit is in ``numbers``.

    Such a number is read as ``unit``, although the user probably meant ``likely_unit``.
    """

    def warning_for(text: str) -> str:
        match = re.fullmatch(r"([0-9]{1,9})(\.0*)?", text)
        if not match or int(match[1]) not in numbers:
            return ""
        number = match[1]
        actual, likely = number + unit, number + likely_unit
        return f"has no unit and is read as {actual}; write {likely} if you meant that, or {actual}"

    return warning_for


def quoted_path_warning(text: str) -> str:
    """Warn about whitespace or quotes around a path, which become part of it."""
    if text == text.strip() and text[0] not in "\"'":
        return ""
    return "the surrounding spaces or quotes are part of the path; remove them if unintended"


def node_id(text: str) -> str:
    """Validate a node ID: 1 to 64 letters, digits, dots, dashes and underscores."""
    if not re.fullmatch(r"[A-Za-z0-9._-]{1,64}", text):
        raise ValueError("an ID must have 1 to 64 characters from A-Z, a-z, 0-9, '.', '_' and '-'")
    return text


def address(text: str) -> str:
    """Parse and normalize ``host:port``."""
    return join_address(*split_address(text))


def boolean(text: str) -> bool:
    """Parse a boolean: yes, true, 1, no, false or 0."""
    values = {"yes": True, "true": True, "1": True, "no": False, "false": False, "0": False}
    if text.lower() not in values:
        raise ValueError("must be yes or no")
    return values[text.lower()]


def advertised(text: str) -> str:
    """Parse an advertised ``host`` or ``host:port``. Wildcard addresses are rejected."""
    try:
        host_name, port_number = split_address(text)
    except ValueError:
        # No port: a bare host, or an IPv6 address with or without its brackets.
        if re.search(r"[^:\]]:[^:]*$", text) and text.count(":") == 1:
            raise
        host_name, port_number = parse_host(text), 0
    if is_wildcard(host_name):
        raise ValueError("cannot advertise a wildcard address; use one that others can connect to")
    return join_address(host_name, port_number) if port_number else host_name


def _items(text: str) -> list[str]:
    """Split at commas, and drop whitespace and empty items."""
    return [item.strip() for item in text.split(",") if item.strip()]


def patterns(text: str) -> tuple[str, ...]:
    """Parse one or more comma-separated shell patterns."""
    if not (items := _items(text)):
        raise ValueError("expected a pattern, such as '*password*'")
    return tuple(items)


def _parse_unique(text: str, parse: Callable[[str], str]) -> tuple[str, ...]:
    """Parse comma-separated items in order, dropping duplicates. An error names its item."""
    unique: dict[str, None] = {}
    for item in _items(text):
        try:
            unique[parse(item)] = None
        except ValueError as error:
            raise ValueError(f"{printable(item, 60)}: {error}") from None
    return tuple(unique)


def addresses(text: str) -> tuple[str, ...]:
    """Parse comma-separated addresses, keeping their order and dropping duplicates."""
    return _parse_unique(text, address)


def common_names(text: str) -> tuple[str, ...]:
    """Parse one or more comma-separated names. An empty list would silently lift a restriction."""
    names = tuple(dict.fromkeys(_items(text)))
    if not names:
        raise ValueError("no name specified; separate several names with commas")
    return names


def audited_prefixes(text: str) -> tuple[str, ...]:
    """Parse key prefixes or ``*``. An empty list or a pattern would silently audit nothing."""
    prefixes = tuple(dict.fromkeys(_items(text)))
    if not prefixes or any("*" in prefix and prefix != "*" for prefix in prefixes):
        raise ValueError(
            "expected prefixes without wildcards, such as secrets/, or '*' for all keys"
        )
    return prefixes


def allowed_hosts(text: str) -> tuple[str, ...]:
    """Parse one or more DNS names or IP addresses into the spelling in which they are compared."""
    return tuple(map(canonical_host, certificate_hosts(",".join(common_names(text)))))


def endpoints(text: str) -> tuple[str, ...]:
    """Parse one or more comma-separated ``host:port`` addresses or HTTP(S) URLs."""
    from anchor.client.http.endpoints import parse_endpoint  # noqa: PLC0415 - a node does not need it

    if not (unique := _parse_unique(text, parse_endpoint)):
        raise ValueError("no endpoint specified; use HOST:PORT, separated by commas")
    return unique


def origins(text: str) -> tuple[str, ...]:
    """Parse comma-separated web origins into the form that browsers send (RFC 6454 §6.2)."""
    return tuple(dict.fromkeys(map(_origin, _items(text))))


def _origin(text: str) -> str:
    if text == "*":
        raise ValueError("'*' would give every website full access; list the allowed origins")
    match = re.fullmatch(r"([a-z][a-z0-9+.-]*)://([^/?#@\s]+?)/?", text.lower())
    if match is None:
        raise ValueError("expected an origin without a path, such as https://tools.example.com")
    scheme, netloc = match.groups()
    host_name, separator, number = netloc.rpartition(":")
    if not separator or netloc.endswith("]"):
        parse_host(netloc)
        return f"{scheme}://{netloc}"
    parse_host(host_name)
    is_default_port = {"http": 80, "https": 443}.get(scheme) == parse_port(number)
    return f"{scheme}://{host_name if is_default_port else netloc}"


def members(text: str) -> dict[str, str]:
    """Parse comma-separated ``id=host:port`` into addresses by ID, reporting all errors at once."""
    addresses_by_id: dict[str, str] = {}
    errors: list[str] = []
    for part in _items(text):
        name, separator, member_address = part.partition("=")
        shown = printable(part, 80)
        if not separator:
            errors.append(f"{shown}: expected ID=HOST:PORT, such as node1=localhost:7001")
            continue
        if name in addresses_by_id:
            errors.append(f"{shown}: {name} is listed twice")
        try:
            addresses_by_id[node_id(name)] = address(member_address)
        except ValueError as error:
            errors.append(f"{shown}: {error}")
    if errors:
        raise ValueError("; ".join(errors))
    if not addresses_by_id:
        raise ValueError("no member specified; use ID=HOST:PORT, separated by commas")
    return addresses_by_id


def nodes_and_hosts(text: str) -> dict[str, tuple[str, ...]]:
    """Parse comma-separated ``id=host``. A host without an ID belongs to the preceding node."""
    hosts_by_id: dict[str, list[str]] = {}
    hosts: list[str] | None = None
    for part in _items(text):
        name, separator, host_name = part.rpartition("=")
        if separator:
            if name in hosts_by_id:
                raise ValueError(f"{name} is listed twice")
            hosts = hosts_by_id[node_id(name)] = []
        if hosts is None or not host_name:
            raise ValueError("expected ID=HOST, such as node1=10.0.0.1")
        hosts += certificate_hosts(host_name)
    if not hosts_by_id:
        raise ValueError("no node specified; use ID=HOST, such as node1=10.0.0.1")
    return {name: tuple(hosts) for name, hosts in hosts_by_id.items()}


def certificate_hosts(text: str) -> tuple[str, ...]:
    """Parse comma-separated host names for a certificate, allowing ``*.`` wildcards."""
    hosts = _items(text)
    for host_name in hosts:
        if re.fullmatch(r".*[^:]:[0-9]+", host_name):
            raise ValueError("a certificate is valid for all ports; remove the port")
    return tuple(parse_host(host_name.removeprefix("*.")) and host_name for host_name in hosts)


def user_names(text: str) -> tuple[str, ...]:
    """Parse comma-separated user names."""
    names = tuple(_items(text))
    if not all(map(is_valid_name, names)):
        raise ValueError(NAME_RULE)
    return names


def keys(text: str) -> tuple[str, ...]:
    """Parse comma-separated keys or prefixes."""
    return tuple(text.split(","))


def command(text: str) -> tuple[str, ...]:
    """Split a command into arguments by shell quoting rules. It is later run without a shell."""
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise ValueError(f"invalid command: {str(error).lower()}") from None
    if not words:
        raise ValueError("the command is empty")
    return tuple(words)


def shell_command(text: str) -> str:
    """Check a command that a shell will run."""
    if not text.strip():
        raise ValueError("the command is empty")
    return text


def path(text: str) -> Path:
    """Parse a file or directory path, expanding ``~``."""
    if not text:
        raise ValueError("the path is empty")
    if "\0" in text:
        raise ValueError("a path cannot contain a NUL character")
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise ValueError("cannot expand '~'; use an absolute path") from None


def milliseconds(low: int, high: int, default_unit_ms: int = 1) -> Callable[[str], int]:
    """Return a parser of durations (``250ms``, ``1.5s``, ``1h30m``) from ``low`` to ``high`` ms."""

    def parse(text: str) -> int:
        text = text.strip()
        if (exact := parse_milliseconds(text, default_unit_ms)) is None:
            plain = "1500 (milliseconds)" if default_unit_ms == 1 else "3 (seconds)"
            raise ValueError(f"expected a duration such as 1500ms, 1.5s, 1h30m, 2d or {plain}")
        if not low <= exact <= high or exact != int(exact):
            limits = f"from {format_exact_duration(low)} to {format_exact_duration(high)}"
            message = f"must be whole milliseconds {limits}"
            other = "s" if default_unit_ms == 1 else "ms"
            meant = parse_milliseconds(text + other) if text[-1].isdigit() else None
            if meant is not None and low <= meant <= high:
                message += f"; did you mean {text}{other}?"
            raise ValueError(message)
        return int(exact)

    return parse


def long_duration(low: int) -> Callable[[str], int]:
    """Return a parser of durations from ``low`` ms to 366 days, of which only 0 needs no unit.

    Other programs take such a number as seconds, and a thousandth of the time would lose data.
    """
    parse_with_unit = milliseconds(low, 366 * 86_400_000)

    def parse(text: str) -> int:
        text = text.strip()
        if parse_milliseconds(text) is None and parse_milliseconds(text, 1) != 0:
            raise ValueError("must be a number with a unit, such as 3600s, 90m, 6h or 30d")
        return parse_with_unit(text)

    return parse


def byte_count(low: int, high: int) -> Callable[[str], int]:
    """Return a parser of sizes (``1MiB``, ``64kB``, ``65536``) from ``low`` to ``high`` bytes."""

    def parse(text: str) -> int:
        match = re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]{1,6})?) ?([A-Za-z]*)", text.strip())
        if not match or match[2].lower() not in _BYTE_UNITS:
            raise ValueError("expected a size such as 1MiB, 512KiB, 64KB or 65536")
        exact = Decimal(match[1]) * _BYTE_UNITS[match[2].lower()]
        if not low <= exact <= high or exact != int(exact):
            raise ValueError(f"must be whole bytes from {low} to {high}")
        return int(exact)

    return parse


def byte_rate(low: int, high: int) -> Callable[[str], int]:
    """Return a parser of bytes per second, written like sizes. 0 means no limit."""
    count = byte_count(low, high)

    def parse(text: str) -> int:
        return 0 if text.strip() == "0" else count(text)

    return parse


def integer(low: int, high: int) -> Callable[[str], int]:
    """Return a parser of integers from ``low`` to ``high``."""

    def parse(text: str) -> int:
        if not re.fullmatch(r"[0-9]{1,9}", text) or not low <= int(text) <= high:
            raise ValueError(f"must be a number from {low} to {high}")
        return int(text)

    return parse


def protocol(text: str) -> int:
    """Parse a protocol version at which this release can run."""
    if re.fullmatch(r"[1-9][0-9]{0,8}", text) and int(text) < BASE_PROTOCOL:
        raise ValueError(
            f"this version needs at least protocol {BASE_PROTOCOL}. Before you upgrade, restart "
            "each member with its present release and without this setting"
        )
    return integer(BASE_PROTOCOL, NEWEST_PROTOCOL)(text)


def revision(text: str) -> int:
    """Parse a revision. Revisions can be very large after a restore."""
    if not re.fullmatch(r"[0-9]{1,18}", text) or not int(text):
        raise ValueError("a revision must be a positive integer")
    return int(text)


def log_index(text: str) -> int:
    """Parse the index of a log entry."""
    if not re.fullmatch(r"[1-9][0-9]{0,17}", text):
        raise ValueError("a log index must be a positive integer")
    return int(text)


def point(text: str) -> object:
    """Parse a point in history into a ``Point``."""
    from anchor.conventions.points import parse_point  # noqa: PLC0415 - slows the start

    return parse_point(text)


class OneOf:
    """A case-insensitive parser that accepts only the given choices, which completion offers."""

    def __init__(self, *choices: str) -> None:
        self.choices = choices

    def __call__(self, text: str) -> str:
        """Return the choice in lower case."""
        if text.lower() not in self.choices:
            raise ValueError(f"must be one of {', '.join(self.choices)}")
        return text.lower()


_SSH_KEY_TYPES = ("ssh-", "ecdsa-", "sk-")  # pyrage rejects those that cannot encrypt
_BECH32_ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_BECH32_GENERATOR = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_SECRETS = re.compile(r"(?<=AGE-SECRET-KEY-)\S+|(?<=://)\S*:\S*(?=@)|(?<=\?)\S+=\S+", re.IGNORECASE)


def without_secrets(text: str) -> str:
    """Hide private keys and the credentials in URLs, so that a message can quote a wrong value."""
    return _SECRETS.sub("***", text)


_END_OF_TIME_MS = 2**48


def location(text: str) -> Path | str:
    """Parse a directory into a path, or ``s3://BUCKET/PREFIX`` into a string."""
    match = re.fullmatch(r"([A-Za-z][A-Za-z0-9+]*://)([^/]*)(.*)", text, re.DOTALL)
    if match is None:
        return path(text)
    scheme, bucket, prefix = match[1].lower(), match[2], match[3].rstrip("/")
    if scheme != S3_SCHEME:
        raise ValueError(
            "expected a directory or s3://BUCKET/PREFIX; the server's URL goes in AWS_ENDPOINT_URL"
        )
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}", bucket):
        raise ValueError(
            "expected s3://BUCKET/PREFIX; the server's URL and the credentials go in "
            "AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    if not re.fullmatch(r"(/(?!\.\.?(/|$))[A-Za-z0-9._=@+-]+)*", prefix):
        raise ValueError("the prefix must be names of A-Z, a-z, 0-9 and ._=@+- between slashes")
    return scheme + bucket + prefix


def cluster_id(text: str) -> str:
    """Parse a cluster's ID, or its beginning."""
    if not re.fullmatch(r"\w{1,64}", text, re.ASCII):
        raise ValueError("expected a cluster's ID or its beginning, as 'snapshot info' shows it")
    return text


def restore_point(text: str) -> object:
    """Parse a ``Point``. A future time passes, so that its error can give the archive's range."""
    from anchor.conventions.points import parse_point  # noqa: PLC0415 - slows the start

    return parse_point(text, now_ms=_END_OF_TIME_MS)


def age_recipients(text: str) -> tuple[str, ...]:
    """Parse one or more comma-separated age public keys."""
    return tuple(dict.fromkeys(map(_age_recipient, _items(text) or [""])))


def recipients(text: str) -> tuple[str, ...]:
    """Parse one or more comma-separated public keys of age or SSH."""
    return tuple(dict.fromkeys(map(_recipient, _items(text) or [""])))


def recipients_file(text: str) -> tuple[str, ...]:
    """Read the public keys in the file with this name. An error names its line."""
    from anchor.client.encryption import read_key_file  # noqa: PLC0415 - rarely needed

    keys: list[str] = []
    for number, line in enumerate(read_key_file(path(text)), 1):
        # The comment of an SSH key may contain commas.
        items = [line] if line.startswith(_SSH_KEY_TYPES) else _items(line)
        try:
            keys += map(_recipient, items)
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
    if not keys:
        raise ValueError("the file has no public key")
    return tuple(dict.fromkeys(keys))


def _recipient(key: str) -> str:
    """Return the key, without the comment if it is an SSH key."""
    if "PRIVATE KEY-----" in key:
        raise ValueError("this is a private key; use the public key from 'ssh-keygen -y -f FILE'")
    if not key.startswith(_SSH_KEY_TYPES):
        return _age_recipient(key)
    from anchor.client.encryption import parse_recipient  # noqa: PLC0415 - rarely needed

    key = " ".join(key.split()[:2])
    try:
        parse_recipient(key)
    except ImportError as error:
        raise ValueError(str(error)) from None
    return key


def _age_recipient(key: str) -> str:
    if "AGE-SECRET-KEY-" in key.upper():
        raise ValueError("this is a private key; use the public key from 'age-keygen -y FILE'")
    if not re.fullmatch(f"age1[{_BECH32_ALPHABET}]{{58}}", key):
        raise ValueError("expected a public key from age-keygen: age1 and 58 more characters")
    if not _has_valid_checksum(key):
        raise ValueError(f"the key that ends in {key[-6:]} has a typo; copy it again")
    return key


def _has_valid_checksum(key: str) -> bool:
    """Verify a Bech32 string with the prefix ``age1`` (BIP 173)."""
    values = [*(byte >> 5 for byte in b"age"), 0, *(byte & 31 for byte in b"age")]
    checksum = 1
    for value in (*values, *map(_BECH32_ALPHABET.index, key.removeprefix("age1"))):
        top, checksum = checksum >> 25, (checksum & 0x1FFFFFF) << 5 ^ value
        for bit, term in enumerate(_BECH32_GENERATOR):
            checksum ^= term * (top >> bit & 1)
    return checksum == 1


def witness_location(text: str) -> str:
    """Parse the location of a witness. A relative directory becomes absolute."""
    if re.match(r"[\w.+-]+:", text):  # a URL, or a mistyped one
        return absolute_witness_location(text)
    try:
        return absolute_witness_location(os.path.abspath(path(text)))  # noqa: PTH100 - drops ..
    except OSError:
        raise ValueError("the working directory is gone; use an absolute path") from None


def absolute_witness_location(text: str) -> str:
    """Parse a location that is meant for other hosts, and therefore must not be relative."""
    from anchor.security.witness_location import parse_location  # noqa: PLC0415 - rarely needed

    return parse_location(text)
