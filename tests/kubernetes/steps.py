"""The steps of operators and of Argo CD that several tests of the chart take."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING, Any

from anchor.cli.usage import manual
from tests.kubernetes.programs import run
from tests.kubernetes.rendering import CHART, release

if TYPE_CHECKING:
    from tests.kubernetes.cluster import Kubernetes
    from tests.kubernetes.rendering import Manifest


def expect_members(kubernetes: Kubernetes, count: int, *others: str) -> None:
    """Wait for the pods, and check that they are the members and that no voter is missed."""
    kubernetes.wait_until_ready()
    view = kubernetes.status(path="/members")
    pods = [f"anchor-{ordinal}" for ordinal in range(count)]
    assert (view["voters"], view["learners"]) == (pods, list(others))
    assert not view.get("vacancies")
    assert kubernetes.get("statefulset/anchor")["spec"]["replicas"] == count


def sync(kubernetes: Kubernetes, *, stop_after_pre: bool = False, **values: Any) -> None:
    """Do what Argo CD does: render without the cluster, and run the PreSync hooks every time."""
    manifests = release(values, namespace=kubernetes.namespace).manifests
    hooks = [(m, m["metadata"].get("annotations", {}).get("helm.sh/hook", "")) for m in manifests]
    run_jobs(kubernetes, [manifest for manifest, hook in hooks if "pre-" in hook])
    if not stop_after_pre:
        kubernetes.apply(*(manifest for manifest, hook in hooks if not hook))


def run_jobs(kubernetes: Kubernetes, jobs: list[Manifest]) -> None:
    kubernetes.apply(*jobs)
    kubernetes.kubectl("wait", "--for=condition=complete", "--timeout=5m", "jobs", "--all")
    kubernetes.kubectl("delete", "jobs", "--all")


def runbook(name: str) -> str:
    """Return a marked code block of the manual."""
    page = "".join(path.read_text() for path in manual.DIRECTORY.glob("*kubernetes.md"))
    (block,) = re.findall(rf"<!-- runbook: {name} -->\n *```sh\n(.*?)\n *```", page, re.DOTALL)
    return str(block)


def paste(kubernetes: Kubernetes, commands: str) -> str:
    """Run commands in the test's namespace, in a shell that continues after errors."""
    commands = commands.replace(" default ", f" {kubernetes.namespace} ")
    commands = commands.replace("examples/helm", shlex.quote(str(CHART)))
    return run("sh", "-c", commands, environment=kubernetes.environment)


def run_as_admin(kubernetes: Kubernetes, subcommand: str) -> str:
    """Run the manual's ``kubectl exec``. It needs a real kubelet, so record and replay it."""
    record = 'kubectl() { case $1 in exec) echo "$@" "$(cat)";; *) command kubectl "$@";; esac; }'
    commands = runbook("secure-exec").replace("members", subcommand)
    _, flag, pod, _, *command, token = paste(kubernetes, f"{record}\n{commands}").split()
    assert flag == "-i"
    pipe = f"import subprocess; subprocess.run({command}, input={token.encode()!r}, check=True)"
    return kubernetes.execute(pod, "python3", "-c", pipe).strip()


def uids(kubernetes: Kubernetes, *query: str) -> set[str]:
    """Return the UIDs of some objects, which change if they are recreated."""
    return {each["metadata"]["uid"] for each in kubernetes.get(*query)["items"]}
