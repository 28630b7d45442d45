"""Pod volumes: persistent claims, empty directories, and projected ConfigMaps and Secrets."""

from __future__ import annotations

import itertools
import os
import subprocess
from base64 import b64decode
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from pathlib import Path

Manifest = dict[str, Any]


class Claim:
    """A freshly provisioned disk: owned by root, with ext4's ``lost+found``.

    The pod's ``fsGroup`` is applied unless ``owner`` is fixed, as on many shared file systems.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.is_read_only = False
        self.owner: int | None = None
        (directory / "lost+found").mkdir(parents=True, mode=0o700)
        directory.chmod(0o755)

    def limit(self, size_bytes: int) -> None:
        """Replace the volume with an empty one of this size."""
        size = f"size={size_bytes},mode=755"
        subprocess.run(["mount", "-t", "tmpfs", "-o", size, "tmpfs", self.directory], check=True)

    def set_owner(self, user: int | None) -> None:
        """Fix the owner regardless of ``fsGroup``. None restores the default behaviour."""
        self.owner = user
        for path in (self.directory, *self.directory.rglob("*")):
            os.chown(path, user or 0, user or 0)


class Volume(NamedTuple):
    """The source directory of a volume mount."""

    path: Path
    is_read_only: bool


class Volumes:
    """All claims, and the preparation of a pod's volumes.

    ``find`` returns a ConfigMap or Secret by kind and name. Scenarios modify ``claims`` to inject
    faults.
    """

    def __init__(self, directory: Path, find: Callable[[str, str], Manifest]) -> None:
        self._directory = directory
        self._find = find
        self.claims: dict[str, Claim] = {}
        self._numbers = itertools.count()

    def claim(self, name: str) -> Claim:
        """Return a claim, provisioning it on first use."""
        if name not in self.claims:
            self.claims[name] = Claim(self._directory / f"{name}-{next(self._numbers)}")
        return self.claims[name]

    def lose(self, name: str) -> None:
        """Delete a claim, so that its next use provisions an empty volume."""
        del self.claims[name]

    def prepare(self, pod: Manifest, directory: Path) -> dict[str, Volume]:
        """Prepare all volumes of a pod. Ephemeral ones are created under ``directory``."""
        group = pod["spec"].get("securityContext", {}).get("fsGroup")
        return {
            volume["name"]: self._prepare(volume, pod, directory / volume["name"], group)
            for volume in pod["spec"].get("volumes", ())
        }

    def _prepare(self, spec: Manifest, pod: Manifest, path: Path, group: int | None) -> Volume:
        if claimed := spec.get("persistentVolumeClaim"):
            claim = self.claim(claimed["claimName"])
            is_read_only = claim.is_read_only or claimed.get("readOnly", False)
            if claim.owner is None and group is not None and not is_read_only:
                _apply_fs_group(claim.directory, group)
            return Volume(claim.directory, is_read_only)
        path.mkdir(parents=True)
        if "emptyDir" in spec:
            path.chmod(0o777)
            return Volume(path, is_read_only=False)
        projected = spec.get("projected", {})
        mode = projected.get("defaultMode", 0o644)
        for source in projected.get("sources", (spec,)):
            for name, content, own_mode in self._files(source, pod):
                file = path / name
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(content)
                file.chmod(own_mode or mode)
        if group is not None:
            _apply_fs_group(path, group, may_write=False)
        return Volume(path, is_read_only=True)

    def _files(self, source: Manifest, pod: Manifest) -> Iterator[tuple[str, bytes, int | None]]:
        """Yield the name, content and mode of each file of a volume source."""
        for field, kind in (("configMap", "ConfigMap"), ("secret", "Secret")):
            if field not in source:
                continue
            spec = source[field]
            try:
                content = content_of(self._find(kind, spec.get("name") or spec["secretName"]))
            except KeyError:
                if spec.get("optional"):
                    continue
                raise
            items = spec.get("items") or [{"key": key, "path": key} for key in content]
            for item in items:
                mode = item.get("mode", spec.get("defaultMode"))
                yield item["path"], content[item["key"]], mode
        for item in source.get("downwardAPI", {}).get("items", ()):
            yield item["path"], field_of(pod, item["fieldRef"]["fieldPath"]).encode(), None


def content_of(manifest: Manifest) -> Mapping[str, bytes]:
    """Return the decoded entries of a ConfigMap or Secret."""
    content = {
        key: str(value).encode() for key, value in (manifest.get("stringData") or {}).items()
    }
    if manifest["kind"] == "Secret":
        return {
            key: b64decode(text) for key, text in (manifest.get("data") or {}).items()
        } | content
    return {key: text.encode() for key, text in (manifest.get("data") or {}).items()}


def field_of(pod: Manifest, path: str) -> str:
    """Resolve a downward API field path such as ``metadata.labels['app']``."""
    name, _, key = path.partition("['")
    found: Any = pod
    for part in name.split("."):
        found = found[part]
    return str(found[key.removesuffix("']")] if key else found)


def _apply_fs_group(path: Path, group: int, *, may_write: bool = True) -> None:
    """Apply ``fsGroup`` as the kubelet does, with setgid on directories."""
    for found in (path, *path.rglob("*")):
        os.chown(found, -1, group)
        added = 0o660 if may_write else 0o440
        if found.is_dir():
            added |= 0o2110
        found.chmod(found.stat().st_mode | added)
