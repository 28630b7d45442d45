"""Reads the settings for S3 from the usual ``AWS_*`` variables, without loading obstore.

Without credentials, the library would query the EC2 instance metadata service, and fail slowly and
obscurely on any other machine. That source of credentials must therefore be requested.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from anchor.conventions.files import read_pem

if TYPE_CHECKING:
    from collections.abc import Mapping

_KEY, _SECRET, _TOKEN = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"
_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_ROLES = (
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
)


@dataclass(frozen=True, slots=True)
class S3Config:
    """The settings that anchor checks. obstore reads further variables itself."""

    endpoint: str  # empty for AWS
    region: str
    ca_bundle: bytes = field(repr=False)
    credentials: dict[str, str] = field(repr=False)  # by obstore's names; empty for a role
    sts_endpoint: str  # only for messages

    @classmethod
    def from_environment(cls, environ: Mapping[str, str]) -> S3Config:
        """Raise ValueError with a message that names the variable, but no secret."""
        values = {name: text.strip() for name, text in environ.items() if text.strip()}
        region = values.get("AWS_REGION") or values.get("AWS_DEFAULT_REGION", "us-east-1")
        if not (region.isascii() and region.replace("-", "").replace("_", "").isalnum()):
            raise ValueError(f"AWS_REGION={region!r} is not a region such as eu-west-1")
        sts = values.get("AWS_ENDPOINT_URL_STS", f"https://sts.{region}.amazonaws.com")
        return cls(_endpoint(values), region, _ca_bundle(values), _credentials(values), sts)


def _endpoint(values: Mapping[str, str]) -> str:
    name = next((name for name in _ENDPOINTS if name in values), None)
    if name is None:
        return ""
    text = values[name]
    try:
        url = urlsplit(text)
        is_valid = url.scheme in ("http", "https") and url.hostname and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not _is_token(text) or set(text) & set('@?#"<>\\^`{|}'):
        raise ValueError(f"{name} must be a URL such as https://s3.example.com:9000")
    return text.rstrip("/")


def _ca_bundle(values: Mapping[str, str]) -> bytes:
    if not (path := values.get("AWS_CA_BUNDLE")):
        return b""
    try:
        content = read_pem(path)
    except OSError as error:
        raise ValueError(f"cannot read AWS_CA_BUNDLE={path}: {error.strerror}") from None
    if b"-----BEGIN CERTIFICATE-----" not in content:
        raise ValueError(f"AWS_CA_BUNDLE={path} holds no certificate in PEM format")
    return content


def _credentials(values: Mapping[str, str]) -> dict[str, str]:
    if _KEY in values and _SECRET in values:
        names = [name for name in (_KEY, _SECRET, _TOKEN) if name in values]
        for name in names:
            if not _is_token(values[name]):
                raise ValueError(f"{name} contains a space or a character that is not ASCII")
        return {name.removeprefix("AWS_").lower(): values[name] for name in names}
    if _KEY in values or _SECRET in values:
        raise ValueError(f"only one of {_KEY} and {_SECRET} is set; set both")
    has_role = any(all(name in values for name in names) for names in _ROLES)
    if has_role or values.get("AWS_EC2_METADATA_DISABLED", "").lower() == "false":
        return {}
    raise ValueError(
        f"no credentials for S3; set {_KEY} and {_SECRET}, or "
        "AWS_EC2_METADATA_DISABLED=false to use the role of an EC2 instance"
    )


def _is_token(text: str) -> bool:
    return text.isascii() and text.isprintable() and " " not in text
