"""Generates ``examples/kubernetes`` from the chart, for users without Helm."""

from __future__ import annotations

from pathlib import Path

import yaml

from tests.kubernetes.rendering import ROOT, Release, releases

DIRECTORY = ROOT / "examples" / "kubernetes"
COMMAND = "python3 -m tests.kubernetes --render examples/kubernetes"
MEMBERS = ("members", "safeguards", "services", "statefulset", "restore")
ABOUT_RESTORE = """\
Prefer examples/helm/restore.sh, which checks the backup before it deletes anything. These steps
restore a backup of backup.yaml without that check. Stop if one of them fails.

  kubectl scale statefulset anchor --replicas=0
  kubectl delete pvc data-anchor-0 data-anchor-1 data-anchor-2
  sed 's/NAME.backup/YOURS.backup/' examples/kubernetes/restore.yaml | kubectl apply -f -
  kubectl wait --for=condition=complete --timeout=1h job/anchor-restore
  kubectl scale statefulset anchor --replicas=3

The job and its log are deleted five minutes after it ends. A second restore waits for that.
"""
ABOUT_MONITORING = """\
For the Prometheus Operator. To install the alert rules as well:

  (printf '%s\\n' 'apiVersion: monitoring.coreos.com/v1' 'kind: PrometheusRule' \\
     'metadata: {name: anchor}' 'spec:'; sed 's/^/  /' examples/alerts.yml) | kubectl apply -f -
"""
BACKUPS: dict[str, object] = {"backup": {"schedule": "0 */6 * * *"}}
SECURE: dict[str, object] = {"secure": True, "certificates": {"secret": "anchor-secure"}}

# For each file: its header comment, its chart values and its templates. The alert rules are left
# out, so that changing one does not require regenerating these files.
FILES: dict[str, tuple[str, dict[str, object], tuple[str, ...]]] = {
    "anchor.yaml": (
        "Three members without TLS, to which every client has full access. See anchor-secure.yaml.",
        BACKUPS,
        MEMBERS,
    ),
    "anchor-secure.yaml": (
        "Three members with TLS. `anchor.pyz help kubernetes` explains how to create the Secret.",
        SECURE | BACKUPS,
        MEMBERS,
    ),
    "backup.yaml": ("A backup every six hours.", BACKUPS, ("backup",)),
    "restore.yaml": (ABOUT_RESTORE, BACKUPS, ()),
    "monitoring.yaml": (ABOUT_MONITORING, {"monitoring": {"enabled": True}}, ("monitoring",)),
}


def manual_restore(release: Release) -> list[str]:
    """Return the first member's claim and a job that restores into it, as YAML documents."""
    members = yaml.safe_load(release.texts["statefulset"])["spec"]
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-anchor-0", "labels": members["selector"]["matchLabels"]},
        "spec": members["volumeClaimTemplates"][0]["spec"],
    }
    job = yaml.safe_load(yaml.safe_load(release.texts["restore"])["data"]["restore"])
    job["metadata"]["name"] = job["metadata"].pop("generateName").rstrip("-")
    job["spec"]["ttlSecondsAfterFinished"] = 300
    job["spec"]["template"]["spec"]["containers"][0]["args"].insert(2, "/backups/NAME.backup")
    return [yaml.safe_dump(each, sort_keys=False).strip() for each in (claim, job)]


def files() -> dict[str, str]:
    """Return the text of each file, by name."""
    rendered = releases({name: values for name, (_, values, _) in FILES.items()})
    texts = {}
    for name, (about, _, templates) in FILES.items():
        head = f"{about}\nGenerated from examples/helm by `{COMMAND}`."
        comment = "\n".join(f"# {line}".rstrip() for line in head.splitlines())
        release = rendered[name]
        parts = [part for each in templates for part in release.texts[each].split("\n---\n")]
        # A job is immutable, so it could not be applied again with another image.
        parts = [part for part in parts if "\nkind: Job\n" not in part]
        if name == "restore.yaml":
            parts += manual_restore(release)
        texts[name] = "\n---\n".join([comment, *parts]) + "\n"
    return texts


def write(directory: Path) -> None:
    """Write all files to a directory."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files().items():
        (directory / name).write_text(text)
