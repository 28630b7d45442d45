"""Parses the location of a witness, and describes the credentials for it.

The command line needs this before gevent's monkey-patching, so it loads no sockets or threads.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from urllib.parse import quote_from_bytes, unquote_to_bytes

from anchor.settings import S3_SCHEME, Settings, join_address, split_address

MAX_LOCATION_BYTES = 900  # S3 allows keys of 1024 bytes, and the probe adds a suffix
MAX_HOSTS = 9

_KINDS = "expected an absolute directory, s3://BUCKET/KEY or https://HOST:PORT/KEY"
_DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class WitnessCredentials:
    """The files for a witness in another cluster. Empty means none.

    A user who changes the witness chooses its URL. The token and the client certificate therefore
    go only to ``origins``, which the operator of this node has named.
    """

    ca: str = ""
    cert: str = ""
    key: str = ""
    token_file: str = ""
    origins: tuple[str, ...] = ()  # each is https://HOST:PORT

    @classmethod
    def from_settings(cls, settings: Settings) -> WitnessCredentials:
        """Collect them from the node's flags."""
        paths = (
            settings.witness_ca,
            settings.witness_cert,
            settings.witness_key,
            settings.witness_token_file,
        )
        ca, cert, key, token_file = (str(path.absolute()) if path else "" for path in paths)
        listed = (f"https://{host.lower()}" for host in settings.witness_hosts)
        return cls(ca, cert, key, token_file, (*origins_of(settings.witness), *listed))

    @property
    def files(self) -> dict[str, str]:
        """The paths, by the names of the client's arguments."""
        return {"ca": self.ca, "cert": self.cert, "key": self.key, "token_file": self.token_file}


def parse_location(text: str) -> str:
    """Validate a location and return its normal form.

    Raises ValueError. The message never quotes the text, because that may hold a secret.
    """
    if not text.isprintable():
        raise ValueError("contains a control character")
    match = re.fullmatch(r"([A-Za-z][A-Za-z0-9+]*)://([^/]*)(.*)", text)
    location = _directory(text) if match is None else _url(match[1].lower(), match[2], match[3])
    if len(location.encode()) > MAX_LOCATION_BYTES:
        raise ValueError(f"is longer than {MAX_LOCATION_BYTES} bytes")
    return location


def origins_of(location: str) -> tuple[str, ...]:
    """Return ``SCHEME://HOST:PORT`` for each host of a URL; nothing for a directory or S3."""
    scheme, _, rest = location.partition("://")
    if scheme not in _DEFAULT_PORTS:
        return ()
    return tuple(f"{scheme}://{host}" for host in _hosts(scheme, rest.partition("/")[0]))


def _directory(text: str) -> str:
    if not text.startswith("/"):
        raise ValueError(_KINDS)
    return os.path.normpath("/" + text.lstrip("/"))


def _url(scheme: str, authority: str, path: str) -> str:
    if scheme != "s3" and scheme not in _DEFAULT_PORTS:
        raise ValueError(_KINDS)
    if "@" in authority or (":" in authority and "@" in path) or set(authority + path) & set("?#"):
        where = "the AWS_* variables" if scheme == "s3" else "--witness-token-file"
        raise ValueError(f"a URL must have no credentials, query or fragment; use {where}")
    if scheme == "s3":
        return _s3(authority, path.rstrip("/"))
    hosts = ",".join(_hosts(scheme, authority))
    key = unquote_to_bytes(path.removeprefix("/"))
    if {b"", b".", b".."} & set(key.split(b"/")):
        raise ValueError("expected a key after the host, such as https://hq:8001/witness/shop-17")
    return f"{scheme}://{hosts}/{quote_from_bytes(key, safe='/')}"


def _s3(bucket: str, key: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}", bucket):
        raise ValueError("expected s3://BUCKET/KEY; the server's URL goes in AWS_ENDPOINT_URL")
    if not re.fullmatch(r"(/(?!\.\.?(/|$))[A-Za-z0-9._=@+-]+)+", key):
        raise ValueError(
            "expected s3://BUCKET/KEY, with names of A-Z, a-z, 0-9 and ._=@+- between slashes"
        )
    return S3_SCHEME + bucket + key


def _hosts(scheme: str, authority: str) -> list[str]:
    hosts = []
    for host in authority.lower().split(","):
        address = host if ":" in host.rpartition("]")[2] else f"{host}:{_DEFAULT_PORTS[scheme]}"
        try:
            hosts.append(join_address(*split_address(address)))
        except ValueError:
            raise ValueError(f"expected {scheme}://HOST:PORT,HOST:PORT/KEY") from None
    if len(hosts) > MAX_HOSTS:
        raise ValueError(f"has more than {MAX_HOSTS} hosts")
    return list(dict.fromkeys(hosts))
