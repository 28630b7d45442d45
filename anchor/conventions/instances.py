"""The key and the value of a service's instance, for the client, the command line and the node.

The key is ``PREFIX/SERVICE/ID``. The value is a JSON object that other tools read unchanged:

``host``, ``port``, ``ttl``  for CoreDNS, which would otherwise take the lease's ID for the TTL
``Addr``                     for etcd's gRPC resolver
``meta``                     the metadata; in ``Metadata``, an object makes older gRPC clients panic
``since``                    when the instance was registered, by the clock of its host

Any client can write such a key, so ``parse`` checks it as strictly as ``new_instance`` does. No
field of an ``Instance`` has a line break, and only the values of ``meta`` can have a space.
"""

from __future__ import annotations

import contextlib
import hashlib
import ipaddress
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from anchor.conventions import points
from anchor.conventions.defaults import SERVICES_PREFIX

PREFIX = SERVICES_PREFIX
MAX_VALUE_BYTES = 16 * 1024
DNS_TTL_SECONDS = 5

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}")
_ID = re.compile(r"[A-Za-z0-9_.:@=+\[\]-]{1,300}")  # etcd's clients use the address
# Unlike ``str.isprintable``, this does not depend on the reader's version of Unicode.
NOT_TEXT = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
_NAME_RULE = "use letters, digits, '_', '.' and '-'"
_MAX_LABEL_CHARACTERS = 63  # RFC 1035 §2.3.4


@dataclass(frozen=True, slots=True)
class Instance:
    """A healthy instance of a service. ``since`` is None if another tool has registered it."""

    service: str
    id: str
    host: str
    port: int
    meta: Mapping[str, str] = field(default_factory=dict, hash=False)
    since: datetime | None = field(default=None, compare=False)

    @property
    def address(self) -> str:
        """``HOST:PORT``, with brackets around an IPv6 address."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def fields(self) -> dict[str, object]:
        """Return what identifies and describes the instance, which is everything but ``since``."""
        place = {"host": self.host, "port": self.port, "address": self.address}
        return {"service": self.service, "id": self.id, **place, "meta": dict(self.meta)}


def service_prefix(prefix: str, service: str = "") -> str:
    """Return the prefix of one service's keys, or of all services. Raises ValueError."""
    root = prefix if not prefix or prefix.endswith("/") else f"{prefix}/"
    return f"{root}{checked_name(service)}/" if service else root


def new_instance(service: str, address: str, meta: Mapping[str, str]) -> Instance:
    """Return the instance to register. Its ID is a DNS label that depends only on the address.

    Raises ValueError, which quotes the argument.
    """
    try:
        host, port = _checked_address(*_split(address))
    except ValueError as error:
        raise ValueError(f"the address {address!r} cannot be used: {error}") from None
    label = re.sub("[^a-z0-9]+", "-", f"{host}-{port}").strip("-")
    if not re.fullmatch(r"[a-z0-9.]*[a-z0-9]", host) or len(label) > _MAX_LABEL_CHARACTERS:
        digest = hashlib.sha256(f"{host} {port}".encode()).hexdigest()[:12]
        label = f"{label[: _MAX_LABEL_CHARACTERS - len(digest) - 1]}-{digest}"  # a-b is not a.b
    instance = Instance(checked_name(service), label, host, port, _checked_meta(meta))
    if len(encode(instance, datetime.now(UTC))) > MAX_VALUE_BYTES:
        raise ValueError(
            f"the metadata is too large: an instance has up to {MAX_VALUE_BYTES} bytes"
        )
    return instance


def encode(instance: Instance, since: datetime) -> bytes:
    """Return the value of an instance's key."""
    fields = {"host": instance.host, "port": instance.port, "Addr": instance.address}
    rest = {"ttl": DNS_TTL_SECONDS, "meta": dict(instance.meta), "since": format_time(since)}
    return json.dumps(fields | rest, ensure_ascii=False).encode()


def format_time(time: datetime) -> str:
    """Return a time in the format of RFC 3339, in UTC and whole seconds."""
    return points.format_time(time, "seconds")


def parse(key: bytes, value: bytes, prefix: bytes | None = None) -> Instance:
    """Parse a full key and its value. Raises ValueError, which does not quote the value.

    ``prefix`` is the one that was read. Deeper keys than ``SERVICE/ID`` belong to another root:
    ``services/staging/web/ID`` must not get the requests for ``services/web/``.
    """
    if prefix is not None and key.count(b"/", len(prefix)) > 1:
        raise ValueError("the key has more parts after the prefix than SERVICE/ID")
    service, name = f"/{key.decode(errors='replace')}".split("/")[-2:]
    if not _NAME.fullmatch(service) or not _ID.fullmatch(name):
        raise ValueError(f"the key does not end with SERVICE/ID; {_NAME_RULE}")
    if len(value) > MAX_VALUE_BYTES:
        raise ValueError(f"the value has more than {MAX_VALUE_BYTES} bytes")
    try:
        fields = json.loads(value)
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict) or not fields.keys() & {"host", "Addr"}:
        raise ValueError('the value is not a JSON object with "host" and "port", or with "Addr"')
    pair = (fields["host"], fields.get("port")) if "host" in fields else _split(fields["Addr"])
    since = None
    with contextlib.suppress(TypeError, ValueError, OverflowError):
        time = datetime.fromisoformat(fields.get("since", ""))
        since = time.astimezone(UTC) if time.tzinfo else None
    meta = _checked_meta(fields.get("meta") or {})
    return Instance(service, name, *_checked_address(*pair), meta, since)


def _split(address: object) -> tuple[str, int]:
    pattern = r"(?:\[([^\]]*:[^\]]*)\]|([^:]*)):([0-9]{1,9})"
    if not isinstance(address, str) or not (match := re.fullmatch(pattern, address)):
        raise ValueError("the form must be HOST:PORT, such as 10.0.0.7:8080 or [fd00::7]:8080")
    return match[1] or match[2], int(match[3])


def _checked_address(host: object, port: object) -> tuple[str, int]:
    """Return the host in its canonical form, and the port."""
    if type(port) is not int or not 0 < port < 1 << 16:
        raise ValueError("the port is not a number from 1 to 65535")
    if isinstance(host, str) and "%" not in host:  # A zone has no meaning on another host.
        try:
            ip = ipaddress.ip_address(host)
        except ValueError:
            labels = host.lower().removesuffix(".").split(".")
            is_name = all(re.fullmatch(r"\w[\w-]{0,62}", each, re.ASCII) for each in labels)
            if is_name and _NAME.fullmatch(host) and not labels[-1].isdigit():
                return host.lower(), port
        else:
            ip = getattr(ip, "ipv4_mapped", None) or ip  # Its text differs between Python versions.
            if not ip.is_unspecified:
                return str(ip), port
    raise ValueError("the host is not a name or an IP address to which other hosts can connect")


def checked_name(service: str) -> str:
    """Return the name of a service. Raises ValueError, which quotes it."""
    if not _NAME.fullmatch(service):
        raise ValueError(f"{service!r} cannot be the name of a service; {_NAME_RULE}")
    return service


def _checked_meta(meta: object) -> dict[str, str]:
    if not isinstance(meta, Mapping):
        raise ValueError("the metadata does not map names to text")  # noqa: TRY004 - as for a value
    for name, text in meta.items():
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            raise ValueError(f"{name!r:.80} cannot be a name in the metadata; {_NAME_RULE}")
        if not isinstance(text, str) or NOT_TEXT.search(text):
            raise ValueError(f"the metadata {name} is not one line of printable text")
    return dict(sorted(meta.items()))
