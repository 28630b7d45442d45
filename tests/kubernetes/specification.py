"""Derives a container's command, environment and security settings from its manifest.

Omitted fields come from the image, and then from the Kubernetes defaults.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.kubernetes import secrets_api
from tests.kubernetes.volumes import content_of, field_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from tests.kubernetes.images import Image
from tests.kubernetes.volumes import Manifest

# The default capabilities of a container, with their kernel numbers.
CAPABILITIES = {
    "CHOWN": 0, "DAC_OVERRIDE": 1, "FOWNER": 3, "FSETID": 4, "KILL": 5, "SETGID": 6, "SETUID": 7,
    "SETPCAP": 8, "NET_BIND_SERVICE": 10, "NET_RAW": 13, "SYS_CHROOT": 18, "MKNOD": 27,
    "AUDIT_WRITE": 29, "SETFCAP": 31,
}  # fmt: skip
LAST_CAPABILITY = Path("/proc/sys/kernel/cap_last_cap")


def environment_of(
    container: Manifest,
    pod: Manifest,
    image: Image,
    services: Iterable[tuple[str, str, list[Manifest]]],
    find: Callable[[str, str], Manifest],
) -> dict[str, str]:
    """Return the environment. ``services`` holds the name, address and ports of each Service."""
    found = {"HOSTNAME": pod["metadata"]["name"], "HOME": "/", **image.environment}
    for name, address, ports in services:
        if name == secrets_api.SERVICE or pod["spec"].get("enableServiceLinks", True):
            found.update(_links(name, address, ports))
    for source in container.get("envFrom", ()):
        kind, requested = _reference(source)
        for key, value in content_of(find(kind, requested["name"])).items():
            found[source.get("prefix", "") + key] = value.decode()
    for variable in container.get("env", ()):
        found[variable["name"]] = _value(variable, pod, found, find)
    return found


def _links(name: str, address: str, ports: list[Manifest]) -> Iterator[tuple[str, str]]:
    """Yield a Service's Docker-link-style environment variables."""
    prefix = name.upper().replace("-", "_")
    yield f"{prefix}_SERVICE_HOST", address
    yield f"{prefix}_SERVICE_PORT", str(ports[0]["port"])
    yield f"{prefix}_PORT", f"tcp://{address}:{ports[0]['port']}"
    for port in ports:
        number = port["port"]
        if "name" in port:
            named = port["name"].upper().replace("-", "_")
            yield f"{prefix}_SERVICE_PORT_{named}", str(number)
        one = f"{prefix}_PORT_{number}_TCP"
        yield one, f"tcp://{address}:{number}"
        yield f"{one}_PROTO", "tcp"
        yield f"{one}_PORT", str(number)
        yield f"{one}_ADDR", address


def _value(
    variable: Manifest,
    pod: Manifest,
    known: Mapping[str, str],
    find: Callable[[str, str], Manifest],
) -> str:
    source = variable.get("valueFrom")
    if source is None:
        return expand(variable.get("value") or "", known)
    if field := source.get("fieldRef"):
        return field_of(pod, field["fieldPath"])
    kind, requested = _reference(source)
    return content_of(find(kind, requested["name"]))[requested["key"]].decode()


def _reference(source: Manifest) -> tuple[str, Manifest]:
    """Return the kind (ConfigMap or Secret) and the reference of a variable source."""
    for field, kind in (("configMap", "ConfigMap"), ("secret", "Secret")):
        for ending in ("Ref", "KeyRef"):
            if field + ending in source:
                return kind, source[field + ending]
    raise KeyError(f"unsupported variable source: {source}")


def expand(text: str, known: Mapping[str, str]) -> str:
    """Expand ``$(NAME)``. ``$$`` becomes ``$``, and unknown names are left unchanged."""

    def value(found: re.Match[str]) -> str:
        return "$" if found[0] == "$$" else known.get(found[1], found[0])

    return re.sub(r"\$\$|\$\(([^)]+)\)", value, text)


def command_of(container: Manifest, image: Image, environment: Mapping[str, str]) -> list[str]:
    """Return the argument list. A manifest's ``command`` also discards the image's arguments."""
    own, arguments = container.get("command"), container.get("args")
    words = [*(own or image.entrypoint), *(arguments or ([] if own else image.command))]
    return [expand(word, environment) for word in words]


def security_of(container: Manifest, pod: Manifest, image: Image) -> dict[str, Any]:
    """Return the user, group and privilege fields of a :class:`.container.Container`."""
    of_pod, own = (of.get("securityContext") or {} for of in (pod["spec"], container))
    both = of_pod | own
    user = both.get("runAsUser", image.user)
    assert user or not both.get("runAsNonRoot"), "container has runAsNonRoot and would run as root"
    requested = own.get("capabilities") or {}
    kept = {} if "ALL" in requested.get("drop", ()) else CAPABILITIES
    added = {CAPABILITIES[name] for name in requested.get("add", ())}
    groups = [*of_pod.get("supplementalGroups", ())]
    if "fsGroup" in of_pod:
        groups.append(of_pod["fsGroup"])
    return {
        "user": user,
        "group": both.get("runAsGroup", image.user),
        "groups": groups,
        "is_root_read_only": own.get("readOnlyRootFilesystem", False),
        "may_gain_privileges": own.get("allowPrivilegeEscalation", True),
        "dropped": [
            number
            for number in range(int(LAST_CAPABILITY.read_text()) + 1)
            if number not in added and number not in kept.values()
        ],
    }
