"""Downloads an issuer's keys: its discovery document, and then the key set that this names.

Both requests use HTTPS and follow no redirect. Like the client for S3, they honour ``HTTPS_PROXY``,
``NO_PROXY`` and ``SSL_CERT_FILE``. Only a cluster with an issuer imports this module.
"""

from __future__ import annotations

import json
import ssl
from http import HTTPStatus
from http.client import HTTPException, InvalidURL
from typing import TYPE_CHECKING
from urllib.error import URLError
from urllib.request import (
    HTTPSHandler,
    OpenerDirector,
    ProxyHandler,
    Request,
    getproxies,
    proxy_bypass,
)

import gevent

from anchor.conventions.text import printable
from anchor.security.issuers import is_https_url
from anchor.security.jwts import usable_keys
from anchor.settings import VERSION

if TYPE_CHECKING:
    from anchor.security.issuers import Issuer, Key

TIMEOUT_SECONDS = 8.0  # for both requests; a resolver asks its second name server after 5 s
MAX_RESPONSE_BYTES = 512 << 10
# Some firewalls in front of issuers reject urllib's own User-Agent.
_HEADERS = {"User-Agent": f"anchor/{VERSION}", "Accept": "application/json, */*"}


def download_keys(issuer: Issuer) -> list[Key] | str:
    """Return the issuer's signing keys, or the reason why there are none.

    Call this in a thread, because loading the CAs takes long. The limit on the total time needs
    gevent's monkey-patching.
    """
    # OpenID Connect Discovery §4.1
    url = f"{issuer.url.removesuffix('/')}/.well-known/openid-configuration"
    try:
        with gevent.Timeout(TIMEOUT_SECONDS, TimeoutError()):
            opener = _opener(issuer.ca)
            url = _key_set_url(_get_object(opener, url), issuer)
            return usable_keys(_get_object(opener, url))
    except (OSError, HTTPException, ValueError) as error:
        route = " through the proxy in HTTPS_PROXY" if _uses_proxy(url) else ""
        return f"{printable(url, 200)}{route}: {_explain(error)}"


def _uses_proxy(url: str) -> bool:
    return "https" in getproxies() and not proxy_bypass(url.split("/")[2])


def _opener(ca: str) -> OpenerDirector:
    """Return an opener without urllib's handlers for redirects and for other schemes."""
    context = ssl.create_default_context(cadata=ca or None)
    # Python would reject the CAs of many companies and Kubernetes clusters, unlike curl.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    opener = OpenerDirector()
    opener.add_handler(ProxyHandler())
    opener.add_handler(HTTPSHandler(context=context))
    return opener


def _get_object(opener: OpenerDirector, url: str) -> dict[str, object]:
    request = Request(url, headers=_HEADERS)  # noqa: S310 - the opener supports only HTTPS
    try:
        response = opener.open(request, timeout=TIMEOUT_SECONDS)
    except ValueError, InvalidURL:  # Their messages quote the proxy's URL, with its password.
        raise ValueError("this URL or the one in the node's HTTPS_PROXY is malformed") from None
    with response:
        if response.status != HTTPStatus.OK:
            target = printable(response.headers.get("Location", ""), 200)
            redirect = f", and anchor does not follow the redirect to {target}" if target else ""
            raise ValueError(f"the response has the status {response.status}{redirect}")
        body = response.read(MAX_RESPONSE_BYTES + 1)
    if len(body) > MAX_RESPONSE_BYTES:
        raise ValueError(f"the response has more than {MAX_RESPONSE_BYTES >> 10} KiB")
    try:
        content = json.loads(body)
    except ValueError, RecursionError:
        content = None
    if not isinstance(content, dict):
        raise ValueError("the response is not a JSON object")  # noqa: TRY004 - bad input
    return content


def _key_set_url(discovery: dict[str, object], issuer: Issuer) -> str:
    if discovery.get("issuer") != issuer.url:  # §4.3
        named = printable(str(discovery.get("issuer")), 200)
        raise ValueError(f"it names the issuer {named}, which must equal {issuer.url} exactly")
    url = str(discovery.get("jwks_uri"))
    if not is_https_url(url):
        raise ValueError(f"its jwks_uri {printable(url, 200)} is not an https:// URL")
    return url


def _explain(error: Exception) -> str:
    match cause := error.reason if isinstance(error, URLError) else error:
        case TimeoutError():
            return f"no complete response within {TIMEOUT_SECONDS:g} s"
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({cause.verify_message}); see --issuer-ca"
        case HTTPException():
            return "the response is not valid HTTP"
    return printable(getattr(cause, "strerror", None) or str(cause), 600)
