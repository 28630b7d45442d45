"""Translates a pod's manifest into the files, variables and settings of its containers."""

from __future__ import annotations

import os
import re
from base64 import b64decode
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.support.kubernetes.container import Container
from tests.support.kubernetes.dns import DOMAIN, resolv_conf
from tests.support.kubernetes.network import NAMESPACES

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.kubernetes.images import Image
    from tests.kubernetes.rendering import Manifest
    from tests.support.etcd.control_plane_api import Api


def expand(text: str, known: Mapping[str, str]) -> str:
    """Expand ``$(NAME)``. ``$$`` becomes ``$``, and unknown names are left unchanged."""

    def value(found: re.Match[str]) -> str:
        return "$" if found[0] == "$$" else known.get(found[1], found[0])

    return re.sub(r"\$\$|\$\(([^)]+)\)", value, text)


def _update(path: Path, text: str) -> None:
    """Write a file only if it differs, because another container may be reading it."""
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


class Specification:
    """Prepares a pod's containers in ``directory``."""

    def __init__(self, pod: Manifest, directory: Path, api: Api) -> None:
        self._pod, self._directory, self._api = pod, directory, api
        self._spec, self._metadata = pod["spec"], pod["metadata"]
        self._prefix = f"/api/v1/namespaces/{self._metadata['namespace']}"

    def prepare(self, container: Manifest, image: Image) -> Container:
        """Raise ApiError or KeyError if the pod refers to something that does not exist yet."""
        environment = self._environment(container, image)
        command = container.get("command", image.entrypoint)
        arguments = container.get("args", [] if "command" in container else image.command)
        security = self._spec["securityContext"] | container.get("securityContext", {})
        volumes = {each["name"]: self._volume(each) for each in self._spec.get("volumes", ())}
        mounts = image.mounts + self._host_files()
        for mount in container.get("volumeMounts", ()):
            source = volumes[mount["name"]] / mount.get("subPath", "")
            mounts.append((str(source), mount["mountPath"], mount.get("readOnly", False)))
        (self._directory / "scratch").mkdir(exist_ok=True)
        return Container(
            network=str(NAMESPACES / self._metadata["uid"]),
            root=str(image.root),
            scratch=str(self._directory / "scratch"),
            host_name=self._metadata["name"],
            mounts=mounts,
            user=security.get("runAsUser", image.user),
            group=security.get("runAsGroup", image.user),
            groups=[security["fsGroup"]] if "fsGroup" in security else [],
            is_root_read_only=security.get("readOnlyRootFilesystem", False),
            may_gain_privileges=security.get("allowPrivilegeEscalation", True),
            dropped=[],
            directory=container.get("workingDir", "/"),
            command=[expand(word, environment) for word in command + arguments],
            environment=environment,
        )

    def _host_files(self) -> list[tuple[str, str, bool]]:
        names, domain = self._metadata["name"], f"{self._metadata['namespace']}.svc.{DOMAIN}"
        if subdomain := self._spec.get("subdomain"):
            names = f"{names}.{subdomain}.{domain} {names}"
        files = {
            "hosts": f"127.0.0.1 localhost\n{self._pod['status']['podIP']} {names}\n",
            "nsswitch.conf": "hosts: files dns\n",
            "resolv.conf": resolv_conf(domain),
        }
        for name, text in files.items():
            _update(self._directory / name, text)
        return [(str(self._directory / name), f"/etc/{name}", True) for name in files]

    def _environment(self, container: Manifest, image: Image) -> dict[str, str]:
        found = {"HOSTNAME": self._metadata["name"], "HOME": "/", **image.environment}
        found |= {"KUBERNETES_SERVICE_HOST": "10.96.0.1", "KUBERNETES_SERVICE_PORT": "443"}
        if self._spec["enableServiceLinks"]:
            for service in self._api.get(f"{self._prefix}/services")["items"]:
                name, spec = service["metadata"]["name"].upper().replace("-", "_"), service["spec"]
                found[f"{name}_PORT"] = f"tcp://{spec['clusterIP']}:{spec['ports'][0]['port']}"
        for source in container.get("envFrom", ()):
            ((kind, reference),) = source.items()
            found |= self._content(kind, reference)
        for variable in container.get("env", ()):
            if "valueFrom" not in variable:
                found[variable["name"]] = expand(variable.get("value", ""), found)
                continue
            ((kind, reference),) = variable["valueFrom"].items()
            if kind == "fieldRef":
                found[variable["name"]] = self._field(reference)
                continue
            content = self._content(kind, reference)
            if reference["key"] in content or not reference.get("optional"):
                found[variable["name"]] = content[reference["key"]]
        return found

    def _field(self, reference: Manifest) -> str:
        """Resolve a path of the downward API, such as ``metadata.labels['app']``."""
        path, _, key = reference["fieldPath"].removesuffix("']").partition("['")
        found: Any = self._pod
        for part in path.split("."):
            found = found[part]
        return str(found.get(key, "") if key else found)

    def _content(self, kind: str, reference: Manifest) -> dict[str, str]:
        """Return the entries of a Secret or ConfigMap. ``kind`` is the referring field's name."""
        is_secret = kind.startswith("secret")
        name = reference.get("name") or reference["secretName"]
        path = f"{self._prefix}/{'secrets' if is_secret else 'configmaps'}"
        found = self._api.get(path, fieldSelector=f"metadata.name={name}")["items"]
        if not found and not reference.get("optional"):
            raise KeyError(f"{path}/{name}")
        data = found[0].get("data", {}) if found else {}
        return {key: b64decode(text).decode() if is_secret else text for key, text in data.items()}

    def _volume(self, volume: Manifest) -> Path:
        ((kind, source),) = (item for item in volume.items() if item[0] != "name")
        if kind == "persistentVolumeClaim":
            claim = self._api.get(f"{self._prefix}/persistentvolumeclaims/{source['claimName']}")
            bound = self._api.get(f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")
            path = Path(bound["spec"]["hostPath"]["path"])
            self._apply_fs_group(path, 0o660)
            return path
        path = self._directory / "volumes" / volume["name"]
        path.mkdir(parents=True, exist_ok=True)
        if kind == "emptyDir":
            path.chmod(0o777)
            return path
        for projection in source.get("sources", [{kind: source}]):
            for name, text in self._files(projection).items():
                if not (path / name).exists():
                    (path / name).touch(source["defaultMode"])
                _update(path / name, text)
        self._apply_fs_group(path, 0o440)
        return path

    def _files(self, projection: Manifest) -> dict[str, str]:
        ((kind, source),) = projection.items()
        if kind == "serviceAccountToken":
            return {source["path"]: self._token(source)}
        if kind == "downwardAPI":
            return {item["path"]: self._field(item["fieldRef"]) for item in source["items"]}
        content = self._content(kind, source)
        items = source.get("items", [{"key": key, "path": key} for key in content])
        if source.get("optional"):
            items = [item for item in items if item["key"] in content]
        return {item["path"]: content[item["key"]] for item in items}

    def _token(self, source: Manifest) -> str:
        """Request a token that is bound to the pod."""
        pod = {"kind": "Pod", "name": self._metadata["name"], "uid": self._metadata["uid"]}
        spec = {"boundObjectRef": pod, "expirationSeconds": source["expirationSeconds"]}
        spec["audiences"] = [source["audience"]] if "audience" in source else []
        path = f"{self._prefix}/serviceaccounts/{self._spec['serviceAccountName']}/token"
        return str(self._api.create(path, {"spec": spec})["status"]["token"])

    def _apply_fs_group(self, root: Path, mode: int) -> None:
        """Follow the policy ``OnRootMismatch``."""
        group = self._spec["securityContext"].get("fsGroup")
        if group not in {None, root.stat().st_gid}:
            for path in (*root.rglob("*"), root):
                path.chmod(path.stat().st_mode | mode | (0o2110 if path.is_dir() else 0))
                os.chown(path, -1, group)
