"""Issues or renews the certificate that all nodes share, and stores it in a Secret.

A job of the chart runs ``certify.py API ACCOUNT NAMESPACE SECRET HOST,... [STEP]``. ACCOUNT is the
directory with the pod's service account token and CA certificate. STEP is for ``secure rotate``.
"""

from __future__ import annotations

import base64
import json
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

DIRECTORY = Path.home() / "secure"
CA_FILES = ("ca.crt", "ca.key", "admin.token", "admin.hash")
FILES = {  # the path that `anchor secure` uses for each key of the Secret
    **{name: DIRECTORY / name for name in CA_FILES},
    **{name: DIRECTORY / "any-node" / name for name in ("node.crt", "node.key")},
}
ROTATION_STEP = "anchor/rotation-step"  # an annotation of the Secret


def main(api: str, account: str, namespace: str, name: str, hosts: str, step: str = "") -> None:  # noqa: PLR0913, PLR0917 - the arguments
    """Renew the certificate if the Secret exists, and create both otherwise."""
    secrets = f"{api}/api/v1/namespaces/{namespace}/secrets"
    secret = call_api(account, "GET", f"{secrets}/{name}")
    record = {ROTATION_STEP: step} if step else {}
    if secret is None:
        run("new", "--any-node", hosts)
        new = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": name, "annotations": record},
        }
        call_api(account, "POST", secrets, {**new, "data": secret_data()})
        return
    if missing := FILES.keys() - secret.get("data", {}):
        sys.exit(
            f"the Secret {name} exists but lacks {', '.join(sorted(missing))}: if it is yours, "
            f"set certificates.secret={name}"
        )
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    for key in CA_FILES:
        FILES[key].write_bytes(base64.b64decode(secret["data"][key]))
    run("add", "--any-node", hosts)  # `renew` would keep the previous names
    annotations = secret["metadata"].setdefault("annotations", {})
    # Later upgrades reuse the value. Steps 1 and 2 can be repeated, but step 3 ends the rotation.
    if step and not step == annotations.get(ROTATION_STEP) == "3":
        run("rotate", "--step", step)
    annotations.update(record)
    call_api(account, "PUT", f"{secrets}/{name}", {**secret, "data": secret_data()})


def run(action: str, *arguments: str) -> None:
    """Run ``anchor secure ACTION``."""
    subprocess.run(["anchor", "secure", action, str(DIRECTORY), *arguments], check=True)  # noqa: S603, S607


def secret_data() -> dict[str, str]:
    """Return all files as the data of a Secret."""
    return {name: base64.b64encode(path.read_bytes()).decode() for name, path in FILES.items()}


def call_api(account: str, method: str, url: str, content: dict[str, Any] | None = None) -> Any:  # noqa: ANN401
    """Send a request to the Kubernetes API. Return None for a 404."""
    token = Path(account, "token").read_text()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    body = None if content is None else json.dumps(content).encode()
    request = urllib.request.Request(url, body, headers, method=method)  # noqa: S310 - the URL comes from the chart
    trusted = ssl.create_default_context(cafile=str(Path(account, "ca.crt")))
    # As curl and kubectl do, accept an intermediate CA, and a CA without a key usage extension.
    trusted.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    trusted.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        with urllib.request.urlopen(request, context=trusted, timeout=30) as response:  # noqa: S310
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        sys.exit(f"{method} {url}: {error.code}: {error.read().decode(errors='replace')}")


main(*sys.argv[1:])
