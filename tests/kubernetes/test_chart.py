"""Checks the manifests that Helm renders from the chart."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import pyrage
import pytest
import yaml

from anchor.cli.commands.access.secure import RunSecure
from anchor.cli.commands.backups.snapshot import RunSnapshot
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunNode, RunSubcommand
from anchor.cli.usage import manual
from tests.kubernetes import plain
from tests.kubernetes.cluster import CommandError, Kubernetes
from tests.kubernetes.programs import helm, run
from tests.kubernetes.rendering import CHART, ROOT, Manifest, Release, releases, render
from tests.kubernetes.rendering import render_errors as refused
from tests.kubernetes.validation import pod_of, reference_errors, title

pytestmark = pytest.mark.system

NEW: dict[str, object] = {"secure": True, "certificates": {"secret": "own"}}
CERT_MANAGER: dict[str, object] = {"secure": True, "certificates": {"issuer": {"name": "ours"}}}
AWKWARD = """echo "it's so": '#1 {{ x }}\\' $(POD_NAME) <&>"""
RECIPIENT = str(pyrage.x25519.Identity.generate().to_public())
CASES: dict[str, dict[str, object]] = {
    "plain": {},
    **{f"{count} members": {"replicas": count} for count in (1, 2, 4, 5, 9)},
    "secure": {"secure": True},
    "permissive": {"secure": True, "settings": {"secure-mode": "permissive"}},
    "no longer permissive": {"settings": {"secure-mode": "permissive"}},
    "secure new": NEW,
    "tls": {"secure": True, "certificates": {"tlsSecret": "own", "adminSecret": "other"}},
    "cert-manager": CERT_MANAGER,
    "monitored": {"monitoring": {"enabled": True, "labels": {"release": "prometheus"}}},
    "monitored, secure": {"monitoring": {"enabled": True}} | CERT_MANAGER,
    "backups": {"backup": {"schedule": "@daily"}},
    "backups, secure": {
        "backup": {
            "schedule": "0 */6 * * *",
            "volume": {"emptyDir": {}},
            "then": {
                "image": "tool",
                "args": ["copy", "$(BACKUP)"],
                "env": [{"name": "A", "value": "b"}],
            },
        }
    }
    | NEW,
    "archive in S3": {
        "settings": {
            "backup-to": "s3://bucket/anchor",
            "backup-continuous": True,
            "backup-recipient": [RECIPIENT],
        },
        "backupLocation": {"secret": "own", "caSecret": "other"},
    },
    "archive on a volume": {
        "settings": {"backup-to": "/backups", "backup-continuous": True},
        "backupLocation": {"volume": {"nfs": {"server": "files", "path": "/anchor"}}},
    },
    "witness in S3": {
        "replicas": 2,
        "witness": {"location": "s3://bucket/witness", "secret": "own", "caSecret": "other"},
        "backupLocation": {"secret": "own"},
    },
    "witness in a cluster": {
        "replicas": 4,
        "witness": {"location": "https://hq:8001/shop", "secret": "own", "caSecret": "other"},
    },
    "witness, secure": {"replicas": 2, "witness": {"location": "s3://bucket/witness"}} | NEW,
    "witness on a volume": {"witness": {"volume": {"nfs": {"server": "nas", "path": "/a"}}}},
    "platform": {
        "secure": True,
        "backup": {"schedule": "@daily"},
        "backupLocation": {"volume": {"nfs": {"server": "files", "path": "/anchor"}}},
        "podLabels": {"team": 7, "app.kubernetes.io/component": "database"},
        "podAnnotations": {"note": AWKWARD},
        "podSecurityContext": {"runAsGroup": None},
        "securityContext": {"runAsNonRoot": True},
        "nodeSelector": {"disk": "fast"},
        "affinity": {"podAntiAffinity": {}},
        "imagePullSecrets": [{"name": "own"}],
        "image": {"pullSecrets": [{"name": "other"}]},
        "pod": {
            "securityContext": {"runAsUser": 1000},
            "serviceAccountName": "ours",
            "terminationGracePeriodSeconds": 60,
            "topologySpreadConstraints": [],
        },
    },
    "settings": {
        "settings": {
            "host": "::",
            "quota-bytes": 4 << 30,
            "allow-origin": ["https://a.example.com", "https://b.example.com"],
            "backup-then": AWKWARD,
            "backup-to": "/data/backups",
            "secure-mode": "strict",
        },
        "image": {"tag": AWKWARD, "pullSecrets": [{"name": "own"}]},
        "volume": {"size": "1Ti", "storageClass": "fast"},
        "pod": {"schedulerName": AWKWARD, "tolerations": [{"operator": "Exists"}]},
        "networkPolicy": {"clients": [{"namespaceSelector": {}}]},
    }
    | NEW,
}


@pytest.fixture(scope="module")
def rendered() -> dict[str, Release]:
    """All cases, rendered at once."""
    return releases(CASES)


def one(manifests: list[Manifest], kind: str, name: str = "anchor") -> Any:
    """Return the only manifest with this kind and name."""
    (found,) = [each for each in manifests if title(each) == f"{kind} {name}"]
    return found


def members_job(release: Release) -> Any:
    """Return the hook that changes the members."""
    return yaml.safe_load(release.texts["scaling"])


def restore_jobs(release: Release) -> list[Manifest]:
    """Return the job that checks a backup, and the job that restores it."""
    stored = one(release.manifests, "ConfigMap", "anchor-restore")["data"]
    return [yaml.safe_load(stored[step]) for step in ("check", "restore")]


def pods(release: Release) -> list[Manifest]:
    """Return all pod templates, including those of a restore."""
    return list(filter(None, map(pod_of, release.manifests + restore_jobs(release))))


def command(manifests: list[Manifest], container: Manifest, pod: str = "anchor-0") -> Any:
    """Parse a container's arguments and environment with anchor's own parser."""
    environ = {"POD_NAME": pod, "POD_NAMESPACE": "default"}
    for variable in container.get("env", ()):
        environ[variable["name"]] = variable.get("value", environ.get(variable["name"], ""))
        if requested := variable.get("valueFrom", {}).get("configMapKeyRef"):
            known = one(manifests, "ConfigMap", requested["name"])["data"]
            environ[variable["name"]] = known[requested["key"]]

    def value(found: re.Match[str]) -> str:
        return "$" if found[0] == "$$" else environ.get(found[1], found[0])

    words = [re.sub(r"\$\$|\$\((\w+)\)", value, word) for word in container["args"]]
    return parse_command_line(words, environ, "anchor")


# --------------------------------------------------------------------- all values


@pytest.mark.extended
def test_the_apiserver_accepts_all_manifests(
    rendered: dict[str, Release], kubernetes: Kubernetes
) -> None:
    """Unknown fields count as errors."""
    manifests = [each for case in rendered.values() for each in case.manifests + restore_jobs(case)]
    kubernetes.validate(manifests)
    with pytest.raises(CommandError, match="unknown field"):
        kubernetes.validate([manifests[0] | {"misspelled": True}])


@pytest.mark.parametrize("case", CASES)
def test_references_resolve_and_services_do_not_select_job_pods(
    rendered: dict[str, Release], case: str
) -> None:
    """A Service that selected a job's pod would send it requests and list it as a peer."""
    assert (
        reference_errors(
            rendered[case].manifests, external_secrets={"own", "other", "anchor-secure"}
        )
        == []
    )


@pytest.mark.parametrize("case", CASES)
def test_container_arguments_parse_without_warnings(
    rendered: dict[str, Release], case: str
) -> None:
    manifests = rendered[case].manifests
    for manifest in manifests:
        if (pod := pod_of(manifest)) is None:
            continue
        own = pod["spec"]["containers"] + pod["spec"].get("initContainers", [])
        for container in (
            each for each in own if "command" not in each and each["image"] != "tool"
        ):
            plan = command(manifests, container)
            if manifest["kind"] == "StatefulSet":
                assert isinstance(plan, RunNode), plan
                assert not plan.warnings
            else:
                assert isinstance(plan, RunSubcommand | RunSnapshot), plan


# --------------------------------------------------------------------- bootstrap


def test_all_pods_start_in_parallel_and_bootstrap_one_cluster(
    rendered: dict[str, Release],
) -> None:
    """With ordered start-up, or DNS names only for ready pods, the first pod would wait forever."""
    manifests = rendered["5 members"].manifests
    members, peers = (
        one(manifests, "StatefulSet")["spec"],
        one(manifests, "Service", "anchor-peers"),
    )
    assert members["podManagementPolicy"] == "Parallel"
    assert peers["spec"]["publishNotReadyAddresses"]
    assert peers["spec"]["clusterIP"] == "None"
    assert members["serviceName"] == "anchor-peers"
    settings = command(manifests, members["template"]["spec"]["containers"][0], "anchor-4").settings
    assert (settings.node_id, settings.bootstrap_expect, settings.replace_lost) == (
        "anchor-4",
        5,
        True,
    )
    assert settings.peers == ("anchor-peers:7001",)
    assert settings.advertise == "anchor-4.anchor-peers.default.svc:7001"
    assert settings.http_advertise == "anchor-4.anchor-peers.default.svc:8001"


def test_a_single_member_bootstraps_alone(rendered: dict[str, Release]) -> None:
    """It has no peers, and ``--bootstrap-expect`` requires at least two members."""
    manifests = rendered["1 members"].manifests
    (container,) = one(manifests, "StatefulSet")["spec"]["template"]["spec"]["containers"]
    settings = command(manifests, container).settings
    assert (settings.peers, settings.bootstrap_expect, settings.replace_lost) == ((), 0, False)


def test_settings_reach_the_node_unchanged(rendered: dict[str, Release]) -> None:
    """Special characters are not interpreted by Helm, YAML or Kubernetes."""
    manifests = rendered["settings"].manifests
    pod = one(manifests, "StatefulSet")["spec"]["template"]["spec"]
    settings = command(manifests, pod["containers"][0]).settings
    assert settings.backup_then == ("echo", "it's so:", "#1 {{ x }}\\", "$(POD_NAME)", "<&>")
    assert (settings.quota_bytes, settings.host) == (4 << 30, "::")
    assert settings.allow_origins == ("https://a.example.com", "https://b.example.com")
    assert pod["schedulerName"] == AWKWARD


def test_nodes_get_their_backup_location(rendered: dict[str, Release]) -> None:
    manifests = rendered["archive in S3"].manifests
    (node,) = one(manifests, "StatefulSet")["spec"]["template"]["spec"]["containers"]
    settings = command(manifests, node).settings
    assert (settings.backup_to, settings.backup_continuous) == ("s3://bucket/anchor", True)
    assert settings.backup_recipients == (RECIPIENT,)
    assert node["envFrom"] == [{"secretRef": {"name": "own"}}]
    assert {"name": "AWS_CA_BUNDLE", "value": "/backup-ca/ca.crt"} in node["env"]
    assert "/backup-ca" in [mount["mountPath"] for mount in node["volumeMounts"]]
    pod = one(rendered["archive on a volume"].manifests, "StatefulSet")["spec"]["template"]["spec"]
    assert {"name": "backups", "mountPath": "/backups"} in pod["containers"][0]["volumeMounts"]
    assert {"name": "backups", "nfs": {"server": "files", "path": "/anchor"}} in pod["volumes"]


def test_nodes_get_the_witness_and_its_credentials(rendered: dict[str, Release]) -> None:
    def parts(kind: str) -> tuple[Manifest, Manifest, Any]:
        manifests = rendered[f"witness {kind}"].manifests
        pod = one(manifests, "StatefulSet")["spec"]["template"]["spec"]
        return pod, pod["containers"][0], command(manifests, pod["containers"][0]).settings

    _, node, settings = parts("in S3")
    assert (settings.witness, settings.bootstrap_expect) == ("s3://bucket/witness", 2)
    assert node["envFrom"] == [{"secretRef": {"name": "own"}}]
    assert {"name": "AWS_CA_BUNDLE", "value": "/backup-ca/ca.crt"} in node["env"]
    pod, node, settings = parts("in a cluster")
    assert (settings.witness, "envFrom" in node) == ("https://hq:8001/shop", False)
    assert files_of(pod, "witness-token") == {"token"}
    files = [each.partition("=")[2] for each in node["args"] if each.startswith("--witness-")]
    mounts = {mount["mountPath"] for mount in node["volumeMounts"]}
    assert [file.rpartition("/")[0] in mounts for file in files] == [True, True]
    pod, node, settings = parts("on a volume")
    assert settings.witness == "/witness/anchor.default"
    assert {"name": "witness", "mountPath": "/witness"} in node["volumeMounts"]
    assert {"name": "witness", "nfs": {"server": "nas", "path": "/a"}} in pod["volumes"]


# --------------------------------------------------------------------- pods


def test_pods_have_minimal_privileges(rendered: dict[str, Release]) -> None:
    """All pods, including jobs, meet the restricted Pod Security Standard and mount no token."""
    for release in rendered.values():
        for pod in pods(release):
            spec, of_pod = pod["spec"], pod["spec"]["securityContext"]
            assert of_pod["runAsNonRoot"]
            assert of_pod["runAsUser"] > 0
            assert of_pod["seccompProfile"] == {"type": "RuntimeDefault"}
            if "serviceAccountName" not in spec:
                assert not spec["automountServiceAccountToken"]
            assert not spec["enableServiceLinks"]
            for container in spec["containers"] + spec.get("initContainers", []):
                if container["image"] != "tool":
                    own = container["securityContext"]
                    assert own["readOnlyRootFilesystem"]
                    assert not own["allowPrivilegeEscalation"]
                    assert own["capabilities"] == {"drop": ["ALL"]}


def test_every_container_of_a_job_has_requests_and_limits(rendered: dict[str, Release]) -> None:
    for release in rendered.values():
        for pod in pods(release):
            for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
                limited = (
                    {"memory"} if container["name"] in {"anchor", "restore"} else {"cpu", "memory"}
                )
                assert container["resources"]["requests"].keys() == {"cpu", "memory"}
                assert container["resources"]["limits"].keys() == limited


def test_pod_values_are_merged_into_every_pod(rendered: dict[str, Release]) -> None:
    for pod in pods(rendered["platform"]):
        spec, labels = pod["spec"], pod["metadata"]["labels"]
        component = labels["app.kubernetes.io/component"]
        assert component in {"member", "job"}
        assert labels["team"] == "7"
        assert pod["metadata"]["annotations"] == {"note": AWKWARD}
        user = [
            spec["securityContext"].get(each) for each in ("runAsUser", "runAsGroup", "fsGroup")
        ]
        assert user == [1000, None, 65532]
        assert spec["containers"][0]["securityContext"]["runAsNonRoot"]
        assert spec["nodeSelector"] == {"disk": "fast"}
        assert spec["imagePullSecrets"] == [{"name": "own"}, {"name": "other"}]
        assert spec["terminationGracePeriodSeconds"] == 60
        assert ("podAntiAffinity" in spec["affinity"]) == (component == "member")


def test_a_release_can_run_as_root() -> None:
    (release,) = releases({"root": {"pod": {"securityContext": {"runAsUser": 0}}}}).values()
    for pod in pods(release):
        assert pod["spec"]["securityContext"]["runAsUser"] == 0
        assert "runAsNonRoot" not in pod["spec"]["securityContext"]


def test_jobs_avoid_anti_affinity_unless_the_network_policy_needs_their_labels() -> None:
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "host"}]}
    values: dict[str, object] = {"affinity": {"podAntiAffinity": required}}
    found = releases({"open": values, "restricted": values | CASES["settings"]})
    for case, release in found.items():
        for job in (members_job(release), *restore_jobs(release)):
            labels = job["spec"]["template"]["metadata"]["labels"]
            assert ("anchor" in labels.values()) == (case == "restricted")


def test_no_key_is_rendered_twice(rendered: dict[str, Release]) -> None:
    texts = rendered["platform"].texts.values()
    nodes = [document for text in texts for document in yaml.compose_all(text)]
    while nodes:
        node = nodes.pop()
        if isinstance(node, yaml.MappingNode):
            keys = [key.value for key, _ in node.value]
            assert len(keys) == len(set(keys)), keys
            nodes += [value for _, value in node.value]
        elif isinstance(node, yaml.SequenceNode):
            nodes += node.value


def test_overrides_rename_all_objects() -> None:
    cases = {
        "anchor-store": CASES["platform"] | {"nameOverride": "store"},
        "store": CASES["platform"] | {"fullnameOverride": "store", "enabled": True},
    }
    for name, release in releases(cases).items():
        assert all(each["metadata"]["name"].startswith(name) for each in release.manifests)
        assert reference_errors(release.manifests, {f"{name}-secure"}) == []


def test_a_copy_of_the_chart_has_no_dangling_link(tmp_path: Path) -> None:
    copy = shutil.copytree(CHART, tmp_path / "chart", symlinks=True)
    assert [path for path in copy.rglob("*") if not path.exists()] == []


@pytest.mark.parametrize(("case", "scheme"), [("plain", "HTTP"), ("secure new", "HTTPS")])
def test_liveness_uses_livez_and_readiness_uses_readyz(
    rendered: dict[str, Release], case: str, scheme: str
) -> None:
    """Restarting a pod because there is no leader would keep the others from electing one."""
    pod = one(rendered[case].manifests, "StatefulSet")["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    for probe, path in (("startup", "/livez"), ("liveness", "/livez"), ("readiness", "/readyz")):
        requested = container[f"{probe}Probe"]["httpGet"]
        assert requested == {"path": path, "port": "http", "scheme": scheme}


def test_the_disruption_budget_allows_one_eviction_and_volumes_are_retained(
    rendered: dict[str, Release],
) -> None:
    manifests = rendered["plain"].manifests
    budget, members = one(manifests, "PodDisruptionBudget"), one(manifests, "StatefulSet")["spec"]
    assert budget["spec"]["maxUnavailable"] == 1
    assert budget["spec"]["selector"] == members["selector"]
    kept = members["persistentVolumeClaimRetentionPolicy"]
    assert kept == {"whenScaled": "Retain", "whenDeleted": "Retain"}


def test_only_members_reach_the_peer_port(rendered: dict[str, Release]) -> None:
    """If clients are restricted, the chart's own jobs remain allowed."""
    manifests = rendered["settings"].manifests
    peers, clients = one(manifests, "NetworkPolicy")["spec"]["ingress"]
    labels = one(manifests, "StatefulSet")["spec"]["template"]["metadata"]["labels"]
    assert peers == {
        "ports": [{"port": "peers"}],
        "from": [{"podSelector": {"matchLabels": labels}}],
    }
    own, others = clients["from"]
    job = members_job(rendered["settings"])
    for pod in (labels, job["spec"]["template"]["metadata"]["labels"]):
        assert own["podSelector"]["matchLabels"].items() <= pod.items()
    assert others == {"namespaceSelector": {}}


# --------------------------------------------------------------------- scaling


def test_scaling_changes_only_the_replica_count(rendered: dict[str, Release]) -> None:
    """Scaling neither recreates pods nor touches immutable fields."""
    three, five = (
        one(rendered[case].manifests, "StatefulSet")["spec"] for case in ("plain", "5 members")
    )
    assert (three.pop("replicas"), five.pop("replicas")) == (3, 5)
    assert three == five


def test_the_job_learns_whether_the_pods_restart(rendered: dict[str, Release]) -> None:
    def template_hash(case: str) -> Any:
        stored = one(rendered[case].manifests, "ConfigMap", "anchor-members")["data"]
        (container,) = members_job(rendered[case])["spec"]["template"]["spec"]["containers"]
        assert container["args"][-1] == stored["template-hash"]
        return stored["template-hash"]

    assert template_hash("5 members") == template_hash("backups") != template_hash("settings")


def templated_jobs(*flags: str) -> list[Any]:
    """Return the jobs that ``helm template`` prints with these flags."""
    text = run(helm(), "template", "anchor", CHART, "--set=secure=false", *flags)
    manifests = yaml.safe_load_all(text)
    return [each for each in manifests if each["kind"] == "Job"]


@pytest.mark.parametrize(
    ("version", "order"), [("1.36.2", "highest-first"), ("v1.37.0-eks-1", "broken-first")]
)
def test_the_job_learns_in_which_order_the_pods_restart(version: str, order: str) -> None:
    (job,) = templated_jobs(f"--kube-version={version}")
    assert job["spec"]["template"]["spec"]["containers"][0]["args"][-2] == order


def test_helm_template_prints_the_same_jobs_if_it_knows_the_kinds_of_the_cluster() -> None:
    """Argo CD passes the kinds, and ``--validate`` fetches them."""
    assert templated_jobs("--api-versions=batch/v1/Job,apps/v1/StatefulSet") == templated_jobs()


def test_jobs_that_differ_have_different_names(rendered: dict[str, Release]) -> None:
    """``kubectl apply`` cannot change a job."""
    specs: dict[str, Manifest] = {}
    for release in rendered.values():
        for job in (each for each in release.manifests if each["kind"] == "Job"):
            assert specs.setdefault(title(job), job["spec"]) == job["spec"]


def test_argo_cd_runs_no_hook_after_a_sync(rendered: dict[str, Release]) -> None:
    manifests = rendered["platform"].manifests
    annotations = [each["metadata"].get("annotations", {}) for each in manifests]
    late = [each for each in annotations if "post-" in each.get("helm.sh/hook", "")]
    assert [each["argocd.argoproj.io/hook"] for each in late] == ["PreSync"]


@pytest.mark.parametrize(
    ("case", "expected_text"),
    [
        ("1 members", "if its volume is lost, so is the data"),
        ("2 members", "both are needed to write"),
        ("plain", "3 members survive the loss of 1."),
        ("4 members", "4 members survive the loss of 1, as 3 would. 5 survive 2."),
        ("witness in S3", "2 members and the witness survive the loss of 1."),
        ("witness, secure", "witness status --endpoints https://localhost:8001 --ca ca.crt"),
        ("witness on a volume", "The witness has no vote"),
        ("9 members", "9 members survive the loss of 4."),
        ("plain", "whoever reaches it has full access"),
        ("permissive", "--set settings.secure-mode=strict"),
        ("monitored, secure", "create secret generic anchor-monitoring"),
        ("monitored, secure", "--read instance-states/services/ --read rollouts/"),
    ],
)
def test_the_notes_state_fault_tolerance_and_next_steps(
    rendered: dict[str, Release], case: str, expected_text: str
) -> None:
    assert expected_text in rendered[case].notes


# --------------------------------------------------------------------- security


@pytest.mark.parametrize("flags", [(), ("--set=replicas=5",)])
def test_secure_has_no_default(flags: tuple[str, ...]) -> None:
    with pytest.raises(CommandError, match=r"secure: is required; .*secure=true.*secure=false"):
        run(helm(), "template", "anchor", CHART, *flags)


def test_only_nodes_without_tls_are_insecure(rendered: dict[str, Release]) -> None:
    for case, release in rendered.items():
        pod = one(release.manifests, "StatefulSet")["spec"]["template"]["spec"]
        (node,) = pod["containers"]
        is_insecure = {"name": "ANCHOR_INSECURE", "value": "1"} in node["env"]
        assert is_insecure != CASES[case].get("secure", False), case
        assert "--insecure" not in node["args"]


def test_only_a_job_without_tls_checks_the_deployed_security(rendered: dict[str, Release]) -> None:
    def deployed_security(deployed: str, target: str) -> str | None:
        stored = one(rendered[deployed].manifests, "ConfigMap", "anchor-members")["data"]
        (container,) = members_job(rendered[target])["spec"]["template"]["spec"]["containers"]
        sources = {each["name"]: each["valueFrom"]["configMapKeyRef"] for each in container["env"]}
        return stored.get(sources.get("CURRENT_SECURITY", {}).get("key"))

    assert deployed_security("secure", "plain") == "strict"
    assert deployed_security("permissive", "plain") == "permissive"
    assert deployed_security("secure", "permissive") is None


def test_nodes_get_no_admin_token_and_jobs_get_no_node_key(rendered: dict[str, Release]) -> None:
    for case in ("secure", "secure new", "tls", "cert-manager"):
        pod = one(rendered[case].manifests, "StatefulSet")["spec"]["template"]["spec"]
        files = files_of(pod, "secure")
        assert files == {"ca.crt", "node.crt", "node.key", "admin.hash"}
    job = members_job(rendered["secure new"])
    assert files_of(job["spec"]["template"]["spec"], "client") == {"ca.crt", "admin.token"}


def files_of(pod: Manifest, volume: str) -> set[str]:
    """Return the file names of a volume that is projected from several Secrets."""
    (found,) = [each for each in pod["volumes"] if each["name"] == volume]
    assert found["projected"]["defaultMode"] == 0o440
    sources = [source["secret"] for source in found["projected"]["sources"]]
    return {item["path"] for source in sources for item in source["items"]}


def test_service_ports_are_opaque_to_a_service_mesh(rendered: dict[str, Release]) -> None:
    manifests = rendered["cert-manager"].manifests
    services = [one(manifests, "Service", name) for name in ("anchor", "anchor-peers")]
    assert [port["appProtocol"] for each in services for port in each["spec"]["ports"]] == [
        "tcp"
    ] * 3


def test_certificates_cover_every_name_that_clients_use(rendered: dict[str, Release]) -> None:
    """This holds for cert-manager's certificate and for the command in the manual."""
    page = (manual.DIRECTORY / "reference-kubernetes.md").read_text().replace("\\\n", " ")
    (line,) = [each for each in page.splitlines() if "secure new" in each]
    manual_plan = parse_command_line(line.replace("'", "").split()[1:], {}, "anchor")
    assert isinstance(manual_plan, RunSecure)
    certificate = one(rendered["cert-manager"].manifests, "Certificate")["spec"]
    assert certificate["uris"] == ["urn:anchor:node:*"]
    monitor = one(rendered["monitored, secure"].manifests, "ServiceMonitor")["spec"]
    wanted = {
        "anchor",
        "anchor.default.svc",
        "anchor.default.svc.cluster.local",
        "anchor-8.anchor-peers.default.svc",
        "anchor-8.anchor-peers.default.svc.cluster.local",
        monitor["endpoints"][0]["tlsConfig"]["serverName"],
    }
    for names in (certificate["dnsNames"], manual_plan.nodes["*"]):
        assert all(any(fnmatch(each, name) for name in names) for each in wanted)


# --------------------------------------------------------------------- monitoring


def test_alerts_and_dashboard_match_the_examples(rendered: dict[str, Release]) -> None:
    manifests = rendered["monitored"].manifests
    alerts = yaml.safe_load((ROOT / "examples/alerts.yml").read_text())
    assert one(manifests, "PrometheusRule")["spec"] == alerts
    dashboard = (ROOT / "examples/grafana-dashboard.json").read_text()
    assert one(manifests, "ConfigMap", "anchor-dashboard")["data"]["anchor.json"] == dashboard


# --------------------------------------------------------------------- invalid values


INVALID_VALUES: dict[str, dict[str, object]] = {
    "at '/replicas': minimum: got 0, want 1": {"replicas": 0},
    "at '/replicas': maximum: got 10, want 9": {"replicas": 10},
    "at '/secure': got null": {"secure": None},
    "additional properties 'replica' not allowed": {"replica": 3},
    "settings.id: the chart sets --id itself": {"settings": {"id": "x"}},
    "the chart sets --insecure itself": {"settings": {"insecure": True}},
    "secure-mode=strict: requires secure=true": {"settings": {"secure-mode": "strict"}},
    "applies only to the chart's own CA": {"certificates": {"secret": "own", "rotationStep": 1}},
    "set witness.location instead": {"settings": {"witness": "s3://bucket/a"}},
    "at '/witness/location'": {"witness": {"location": "bucket/a"}},
    "a directory needs witness.volume": {"witness": {"location": "/data/witness"}},
    "only over TLS": {"witness": {"location": "http://hq:8001/shop", "secret": "own"}},
    "all pods must share it": {"witness": {"volume": {"emptyDir": {}}}},
    "leave it empty": {"witness": {"location": "s3://bucket/a", "volume": {"nfs": {}}}},
    "must equal backupLocation.secret": {
        "witness": {"location": "s3://bucket/a", "secret": "own"},
        "backupLocation": {"secret": "other"},
    },
}


def test_invalid_values_are_rejected_with_the_reason() -> None:
    for expected, message in zip(
        INVALID_VALUES, refused(list(INVALID_VALUES.values())), strict=True
    ):
        assert expected in message


NEED_A_UNIT = ("backup-every", "backup-verify-every", "history", "remove-dead-after")


@pytest.mark.parametrize("name", NEED_A_UNIT)
def test_a_duration_without_a_unit_is_rejected_in_every_spelling(name: str) -> None:
    values = 3600, 3600.5, 31_622_400_000, "3600", "03600.", " 3600\n", "'3600'", [3600]
    settings = [{name: value} for value in values] + [{f"{name}=3600": True}]
    for message in refused([{"settings": each} for each in settings]):
        assert re.search(rf"settings\.{name}=[\d.]+: needs a unit", message)
    with pytest.raises(CommandError, match="needs a unit, such as 3600s"):  # this gives an integer
        templated_jobs(f"--set=settings.{name}=3600")


def test_durations_with_a_unit_zero_and_milliseconds_of_etcd_reach_the_node() -> None:
    durations = {
        "backup-every": "1h30m",
        "backup-verify-every": 0,
        "history": "3600 s",
        "remove-dead-after": "3600000ms",
        "election-timeout": 1500,
    }
    manifests = render(settings={"backup-to": "/data", "backup-continuous": True} | durations)
    (node,) = one(manifests, "StatefulSet")["spec"]["template"]["spec"]["containers"]
    settings = command(manifests, node).settings
    assert (settings.backup_every_ms, settings.backup_verify_every_ms) == (5_400_000, 0)
    assert settings.history_ms == settings.remove_dead_after_ms == 3_600_000
    assert settings.election_timeout_ms == 1500


def test_the_plain_manifests_are_up_to_date() -> None:
    """After changing the chart, run the command in the header of each file."""
    for name, text in plain.files().items():
        assert (plain.DIRECTORY / name).read_text() == text, plain.COMMAND


def test_the_backup_job_keeps_the_newest_backups(
    rendered: dict[str, Release], tmp_path: Path
) -> None:
    """The job's last container deletes older backups and no other files."""
    job = one(rendered["backups"].manifests, "CronJob", "anchor-backup")["spec"]["jobTemplate"]
    (container,) = job["spec"]["template"]["spec"]["containers"]
    for day in range(30):
        (tmp_path / f"{30 - day}.backup").touch()
        os.utime(tmp_path / f"{30 - day}.backup", (day, day))
    (tmp_path / "wrong-clock.backup").touch()  # dated after 1.backup, which the job has just made
    (tmp_path / "notes").touch()
    assert [variable["name"] for variable in container["env"]] == ["POD_NAME"]
    (program,) = container["args"]
    program = program.replace("/backups", str(tmp_path))
    subprocess.run([sys.executable, "-c", program], check=True, env={**os.environ, "POD_NAME": "1"})
    kept = {path.name for path in tmp_path.iterdir()}
    assert kept == {"notes", *(f"{number}.backup" for number in range(1, 29))}


@pytest.mark.parametrize("case", ["settings", "archive in S3", "archive on a volume"])
def test_the_restore_job_acts_as_the_first_member(rendered: dict[str, Release], case: str) -> None:
    manifests = rendered[case].manifests
    check, job = (each["spec"]["template"]["spec"] for each in restore_jobs(rendered[case]))
    member = one(manifests, "StatefulSet")["spec"]["template"]["spec"]
    (node,), (container,) = member["containers"], job["containers"]
    restored = command([], container | {"args": [*container["args"], "a.backup"]})
    assert not restored.peers  # these would not resolve to the job's pod, so the restore could fail
    for name in ("node_id", "directory", "advertise", "http_advertise"):
        assert getattr(restored.settings, name) == getattr(command(manifests, node).settings, name)
    for name in ("image", "securityContext", "resources"):
        assert container.get(name) == node.get(name)
    assert all(each in job["volumes"] for each in member["volumes"] if "backup" in each["name"])
    assert job["volumes"].pop(0)["persistentVolumeClaim"] == {"claimName": "data-anchor-0"}
    assert "emptyDir" in check["volumes"].pop(0)
    assert check == job
