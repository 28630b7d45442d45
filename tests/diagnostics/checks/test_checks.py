"""The checks as functions of reports: thresholds, rare states, and every deployment's commands."""

import errno
import re
from dataclasses import replace

import pytest

from anchor.admission.refusals import Overload
from anchor.cli.parse.parser import parse_command_line
from anchor.conventions.client_limits import LimitUse
from anchor.diagnostics import doctor
from anchor.diagnostics.checks import CHECKS, configuration
from anchor.diagnostics.checks.availability import check_spare_members
from anchor.diagnostics.deployments import deployment_of
from anchor.diagnostics.findings import Cluster, Result
from anchor.event_loop.internal_errors import RecentErrors
from tests.support.cluster.processes import ROOT
from tests.support.diagnostics.doctor_reports import (
    IDS,
    PAIR,
    launch_of,
    launches,
    problems,
    reports_with,
    witness_field,
)
from tests.support.diagnostics.fixing import commands_in, plans_of

ARCHIVE = {"lag_seconds": 61, "failure": None, "waiting_for": "a full backup"}
BEHIND = {"node3.unready": {"caught_up": "why"}, "node3.status.applied_index": 2}


def checked(**fields):
    check = {"age_seconds": None, "note": None, "failure": None, "interval_seconds": 86_400}
    return ARCHIVE | {"lag_seconds": 0, "restore_check": check | fields}


SHORT_HISTORY = {
    "seconds": 60.0, "wanted_seconds": 86_400.0, "limit_bytes": 1 << 30, "is_disk_low": False,
    "key": b"it's\n\xff".hex(), "is_prefix": False, "share": 0.9,
}  # fmt: skip
TOKEN = {
    "id": "3f2a41c5a1d0",
    "user": "ci",
    "created": 1,
    "expires": 61,
    "label": "-it's",
    "origin": None,
}
TOKENS = {"count": 30, "first": [TOKEN]}
ISSUERS = {"without_keys": [], "failures": []}
FAILED_FETCH = {"member": "node2", "issuer": "corp", "reason": "why", "seconds": 900}
FAILED_ROLLOUT = {"name": "rollouts/it's", "host": "web1:/a", "state": "broken"}
FAR_LEADER = {
    "node1.min_round_trip_seconds": {"node2": 0.08, "node3": 0.08},
    "node2.min_round_trip_seconds": {"node3": 0.001},
}
WRONG_RECOVERY = {
    "*.log": {"committed": [8, 2], "configuration": [9, 3]},
    "node2.log": {"committed": [9, 2], "configuration": [1, 1]},
}
PROBLEMS = [
    ("quorum", "FAIL", WRONG_RECOVERY),
    ("quorum", "FAIL", {"node2": "unreachable", "node3": "unreachable"}),
    ("quorum", "FAIL", {"*.status.leader_id": None}),
    ("quorum", "FAIL", {"node1.unready": {"membership": "joining"}, "node1.voters": []}),
    ("quorum", "FAIL", {"node1.voters_outgoing": ["node1", "node3"], "node3": "unreachable"}),
    ("versions", "FAIL", {"node2.unready": {"protocol": "the cluster uses protocol 6"}}),
    ("quorum", "WARN", {"node2.is_flapping": True}),
    ("members", "WARN", {"node2": "failed"}),
    ("spare_members", "WARN", {"node2": "unreachable"}),
    ("spare_members", "WARN", {"node1.voters": ["node1", "node2"]}),
    ("witness", "WARN", {"*.status.witness": witness_field(votes=False)}),
    ("witness", "WARN", {"node2.launch.settings.witness": "/nas/witness"}),
    ("witness", "WARN", PAIR | {"node2.launch.settings.witness": "/nas/old"}),
    ("witness", "WARN", PAIR | {"node2.status.witness": witness_field(state="damaged")}),
    ("lag", "WARN", BEHIND),
    ("lag", "WARN", {"node3.status.leader_id": None}),
    (
        "lag",
        "WARN",
        BEHIND
        | {"node1.status.first_log_index": 99, "node1.launch.settings.snapshot-rate": "1MiB"},
    ),
    ("disk_latency", "WARN", {"node2.fsync_seconds": 0.1}),
    ("disk_latency", "FAIL", {"node2.disk_stalls": True, "*.fsync_seconds": None}),
    ("disk_space", "WARN", {"node2.status.disk.used_bytes": 9 << 30}),
    ("disk_space", "FAIL", {"node2.status.disk.full": True, "node2.status.disk.free_bytes": 0}),
    ("quota", "WARN", {"*.status.disk.quota_bytes": 1100 << 10}),
    ("history", "WARN", {"*.history": SHORT_HISTORY}),
    ("history", "WARN", {"node2.history": SHORT_HISTORY | {"is_disk_low": True, "key": None}}),
    ("overload", "WARN", {"node2.overload": Overload(900, "user ci", 800, 3.0)._asdict()}),
    (
        "internal_errors",
        "WARN",
        {"node2.internal_errors": RecentErrors(2, "a watch", "KeyError", 3.0)._asdict()},
    ),
    ("revisions", "WARN", {"node2.rounding_client": "10.0.0.7"}),
    ("limits", "WARN", {"node2.limits": [LimitUse("connections", 9, 8, "::1", 7)._asdict()]}),
    ("round_trips", "WARN", {"node2.min_round_trip_seconds": {"node3": 0.21}}),
    ("round_trips", "FAIL", {"node2.min_round_trip_seconds": {"node3": 0.34}}),
    ("clock_skew", "WARN", {"node1.received_at": 1001.3, "node1.responded_at": 1001.3}),
    ("settings", "WARN", {"node2.launch.settings.remove-dead-after": "1h"}),
    ("members", "WARN", {"node2": "unsupported"}),
    ("versions", "WARN", {"node2.status.version": "0.10.0"}),
    ("versions", "WARN", {"node2.is_pinned": True, "*.status.protocol_version": 4}),
    ("tls", "WARN", {"*.certificate": None}),
    ("tls", "WARN", {"node2.certificate": None}),
    ("tls", "WARN", {"node2.is_permissive": True}),
    ("quota", "FAIL", {"node2.alarms": ["NOSPACE"]}),
    ("certificates", "WARN", {"node2.certificate.days_left": 30, "node2.certificate.is_ca": True}),
    ("certificates", "FAIL", {"node2.certificate.days_left": -1}),
    ("issuers", "FAIL", {"node1.issuers": ISSUERS | {"without_keys": ["corp"]}}),
    ("issuers", "WARN", {"node1.issuers": ISSUERS | {"failures": [FAILED_FETCH]}}),
    ("tokens", "WARN", {"node2.tokens": {"untrusted": TOKENS, "expiring": TOKENS}}),
    ("backups", "WARN", {"*.backup": None}),
    ("backups", "WARN", {"node2.backup.choice_problem": "why"}),
    ("backups", "WARN", {"*.backup.age_seconds": 7201}),
    ("backups", "WARN", {"*.backup.age_seconds": None, "node1.status.uptime_seconds": 601}),
    ("backups", "FAIL", {"node1.backup.failures": {"command": "why"}}),
    ("backups", "FAIL", {"node2.backup.keys": "other"}),
    ("backups", "FAIL", {"node2.backup.recipients": "0123456789abcdef"}),
    ("backups", "WARN", {"*.backup.keys": "unknown"}),
    ("archive", "WARN", {"*.status.archive": ARCHIVE}),
    ("archive", "FAIL", {"*.status.archive": ARCHIVE | {"failure": "why"}}),
    ("backups", "FAIL", {"node1.backup.failures": {"encryption": "why"}}),
    ("backups", "WARN", {"node1.backup.failures": {"retention": "why"}}),
    ("backups", "FAIL", {"node1.backup.failures": {"location": "why"}}),
    ("witness", "WARN", PAIR | {"node2.status.witness": witness_field(latency_seconds=1.05)}),
    ("restore", "FAIL", {"node2.status.archive": checked(failure="why")}),
    ("restore", "WARN", {"*.status.archive": checked(age_seconds=90_001)}),
    ("restore", "WARN", {"*.status.archive": checked(), "*.status.uptime_seconds": 3601}),
    (
        "jobs",
        "WARN",
        {"node1.jobs.problems": [{"name": "jobs/a", "state": "lost", "problem": "x"}]},
    ),
    ("rollouts", "WARN", {"node1.rollouts.failed": [FAILED_ROLLOUT]}),
    ("rollouts", "WARN", {"node1.rollouts.denied": ["rollouts/"]}),
    ("rollouts", "WARN", {"node1.rollouts.is_truncated": True}),
    ("services", "WARN", {"node1.services.counts": {"web": {"lost": 1}}}),
    ("services", "WARN", {"node1.services.is_current": False}),
    ("vacancies", "WARN", {"*.vacancies": ["node4", "node5"]}),
    ("far_leader", "WARN", FAR_LEADER),
]


@pytest.mark.system
@pytest.mark.parametrize("deployment", ["process", "local_cluster", "systemd", "kubernetes"])
def test_each_problem_is_found_and_has_a_valid_command(deployment):
    assert problems({}, launches(deployment)) == []
    commands = set()
    for check, result, changes in PROBLEMS:
        if deployment == "local_cluster" and "node2.is_permissive" in changes:
            continue  # it has no such mode
        found = problems(changes, launches(deployment))
        assert (check, Result[result]) in [(name, each.result) for name, each in found], changes
        commands |= {finding.fix.command for _, finding in found}
    for command in commands:
        plans_of(command)


def test_every_check_is_tested_and_documented():
    manual = (ROOT / "anchor/manual/reference-monitoring.md").read_text()
    assert {check for check, *_ in PROBLEMS} == CHECKS.keys()
    section = manual.partition("## The checks of doctor")[2].partition("\n## ")[0]
    assert [name for name in CHECKS if f"`{name}`" not in section] == []


def test_every_check_is_also_seen_to_fail_on_a_real_cluster():
    tests = "".join(path.read_text() for path in (ROOT / "tests/diagnostics").rglob("test_*.py"))
    awaited = re.findall(r'wait_for\([\w.\[\]]+, "(\w+)", "(?:warn|fail)"', tests)
    inspected = re.findall(r'findings\["(\w+)"\]|steps == \["(\w+)"', tests)
    assert {*awaited, *map("".join, inspected)} == CHECKS.keys()


@pytest.mark.parametrize(
    "changes",
    [
        {"node1.status.commit_index": 1_000_000},
        {"node2.fsync_seconds": 0.09, "node2.min_round_trip_seconds": {"node3": 0.2}},
        {"node2.backup.age_seconds": 99_999, "node3.backup.age_seconds": None},
        {"*.backup.age_seconds": None},
        {"node1.status.archive": ARCHIVE, "node2.status.archive": ARCHIVE | {"lag_seconds": 5}},
        {"*.launch.settings.backup-to": "/a", "node2.launch.settings.backup-to": "/b"},
        {"node2.is_pinned": True},
        WRONG_RECOVERY | {"node2.log": {"committed": [8, 2], "configuration": [1, 1]}},
        WRONG_RECOVERY | {"node2.log": {"committed": [20, 3]}},
        {"*.vacancies": ["node4"]},
        FAR_LEADER | {"node1.far_seconds": 0.1},  # a busy leader
        FAR_LEADER | {"node1.min_round_trip_seconds": {"node2": 0.015, "node3": 0.08}},
        FAR_LEADER | {"node1.min_round_trip_seconds": {"node3": 0.08}},
        FAR_LEADER | {"node2.min_round_trip_seconds": {"node3": 0.05}},
        PAIR | {"*.launch.settings.witness": "/nas/witness"},
    ],
)
def test_harmless_states_pass(changes):
    assert problems(changes) == []


def test_the_advised_protocol_is_one_that_every_member_supports():
    changes = {"*.status.protocol_version": 7, "*.newest_protocol": 9, "node2.is_pinned": True}
    [(_, finding)] = problems(changes | {"node3.newest_protocol": 8})
    assert "--stay-at-protocol 8" in finding.fix.command
    assert problems(changes | {"node3.newest_protocol": 7}) == []


def test_a_member_of_another_version_may_lack_only_an_added_setting(monkeypatch):
    changes = {"*.launch.settings.history": "1d", "node2.launch.settings.history": None}
    upgrading = changes | {"node2.status.version": "0.3.0"}
    assert {name for name, _ in problems(upgrading)} == {"settings", "versions"}
    monkeypatch.setattr(configuration, "ADDED_SETTINGS", {"history"})
    assert {name for name, _ in problems(upgrading)} == {"versions"}
    assert {name for name, _ in problems(changes)} == {"settings"}


@pytest.mark.parametrize("error", ["unreachable", "failed"])
def test_tls_does_not_pass_while_the_mode_of_a_member_is_unknown(error):
    assert CHECKS["tls"](Cluster("node1", reports_with({})))[0].result is Result.PASS
    assert CHECKS["tls"](Cluster("node1", reports_with({"node2": error}))) == []


def test_a_late_report_is_no_clock_skew():
    reports = reports_with({"node2.received_at": 1003.0, "node2.responded_at": 1003.0})
    reports[1] = reports[1]._replace(round_trip_seconds=3.2)
    assert CHECKS["clock_skew"](Cluster("node1", reports))[0].result is Result.PASS


def test_the_minority_is_told_to_change_unless_its_value_is_the_better_one():
    changes = {"*.launch.settings.election-timeout": "1s", "node1.election_timeout_ms": 2000}
    changes["node1.launch.settings.election-timeout"] = "2s"
    assert [finding.members for _, finding in problems(changes)] == [["node1"]]
    found = problems(changes | {"node2.min_round_trip_seconds": {"node3": 0.25}})
    assert [name for name, _ in found] == ["round_trips", "settings", "settings"]
    assert all(finding.fix.command.endswith("--election-timeout 2s") for _, finding in found)


@pytest.mark.parametrize("second", [{}, {"node2.min_round_trip_seconds": {"node3": 0.25}}])
def test_a_passing_state_is_checked_again(monkeypatch, second):
    monkeypatch.setattr(doctor, "CONFIRMATION_SECONDS", 0)
    rounds = [reports_with({"*.status.leader_id": None}), reports_with(second), reports_with({})]
    inspection = type("Inspection", (), {"collect": lambda *_: rounds.pop(0)})()
    assert doctor.examine(inspection, "node1", bool, {}, with_reports=False)["result"] == "pass"


def test_a_member_that_audits_no_reads_is_reported():
    audited = launch_of("--id=a", "--audit-reads=secrets/")
    found = dict(problems({}, [audited, audited, launch_of("--id=a")]))
    assert "--audit-reads is unset on node3 but secrets/" in found["settings"].message
    assert "settings" not in dict(problems({}, [audited] * 3))


@pytest.mark.parametrize(("prefixes", "differs"), [("b/,a/", False), ("a/", True)])
def test_audited_prefixes_are_compared_in_any_order(prefixes, differs):
    launches = [launch_of("--id=a", f"--audit-reads={p}") for p in ("a/,b/", "a/,b/", prefixes)]
    assert ("settings" in dict(problems({}, launches))) == differs


@pytest.mark.system
def test_a_restart_command_repeats_all_settings_from_any_source(tmp_path):
    (config := tmp_path / "node.toml").write_text('history = "90m"\nlearner = true\n')
    arguments = [
        "--id=-node", f"--config={config}", f"--dir={tmp_path}/it's $data", "--peers=[::1]:1,b:2",
        "--secure=/secure", "--client-cert-auth", "--snapshot-bytes=100kB",
        "--backup-to=s3://bucket/a", "--backup-continuous", "--backup-then=true", "--replace",
    ]  # fmt: skip
    environ = {"ANCHOR_QUOTA_BYTES": "2GiB"}
    launch = launch_of(*arguments, **environ)
    command = deployment_of(Cluster("node1", reports_with({}, [launch] * 3))).restart()
    original = parse_command_line(arguments, environ, "anchor.pyz").settings
    assert plans_of(command)[0].settings == replace(original, replace=False)


@pytest.mark.system
def test_any_node_of_a_local_cluster_gives_the_command_for_the_whole_cluster():
    cluster = Cluster("node1", reports_with({}, launches("local_cluster")))
    [command] = {deployment_of(cluster, member_id).restart() for member_id in IDS}
    assert [
        (each.port, each.http_port, str(each.directory)) for each in plans_of(command)[0].nodes
    ] == [(7001 + number, 8001 + number, f"/data/{name}") for number, name in enumerate(IDS)]


@pytest.mark.system
def test_a_lost_node_of_a_local_cluster_returns_with_the_whole_cluster():
    found = problems({"node2": "unreachable", "node3": "unreachable"}, launches("local_cluster"))
    fixes = [finding.fix for name, finding in found if name != "tls"]
    assert all(fix.advice.endswith("Stop the local cluster, and start it again") for fix in fixes)
    [command] = {fix.command for fix in fixes}
    assert command.startswith("anchor.pyz --cluster 3 --port 7001 --dir /data --")
    assert len(plans_of(command)[0].nodes) == 3


@pytest.mark.parametrize(
    ("address", "flags"),
    [
        ("host3:7001", '--host "${LISTEN_ADDRESS:?}" --advertise host3'),
        ("10.0.0.3:7001", "--host 10.0.0.3"),
    ],
)
def test_a_name_is_not_guessed_to_be_the_listen_address(address, flags):
    started = [launch_of("--id=node1", "--host=10.0.0.1")] * 3
    cluster = Cluster("node1", reports_with({"node3": "unreachable"}, started))
    cluster.members["node3"]["address"] = address
    command = deployment_of(cluster).start("node3")
    assert " ".join(re.findall(r"--(?:host|advertise) \S+", command)) == flags


@pytest.mark.parametrize("deployment", ["process", "systemd"])
def test_commands_repeat_insecure_until_they_turn_on_tls(deployment):
    launch = launch_of("--id=node1", "--host=10.0.0.1", ANCHOR_INSECURE="1")
    cluster = Cluster("node1", reports_with({}, [launch | {"deployment": deployment}] * 3))
    commands = deployment_of(cluster)
    assert "--insecure" in commands.upgrade("node2")
    assert "--insecure" in commands.add_voter("node4")
    assert "--insecure" not in commands.enable_tls("./secure")


def test_an_installed_node_gets_a_renewed_certificate_from_install():
    expiring = {"node2.certificate.days_left": 9, "node2.certificate.file": "/secure/node.crt"}
    for deployment, needs_install in (("systemd", True), ("process", False)):
        ((_, finding),) = problems(expiring, launches(deployment))
        assert ("install --secure DIR" in finding.fix.advice) == needs_install


@pytest.mark.system
def test_another_host_is_started_with_its_own_names_and_only_on_its_data():
    cluster = Cluster("node1", reports_with({"node3": "unreachable"}, launches("process")))
    command = deployment_of(cluster).start("node3")
    assert commands_in(command)[0] == ["ls", "/data/node3/lock"]
    settings = plans_of(command)[0].settings
    assert (settings.node_id, settings.address) == ("node3", "host-node3:7001")
    assert settings.peers == ("host-node1:7001", "host-node2:7001")


@pytest.mark.parametrize(
    ("unready", "command"),
    [({}, "member promote node2"), ({"membership": "restored"}, "help troubleshooting")],
)
def test_a_promotion_is_not_advised_while_a_restored_leader_waits(unready, command):
    cluster = Cluster("node1", reports_with({"node1.voters": ["node1"], "node1.unready": unready}))
    cluster.members["node2"]["role"] = "learner"
    (finding,) = check_spare_members(cluster)
    assert command in finding.fix.command


def test_the_deployment_is_recognized(monkeypatch, tmp_path):
    (config := tmp_path / "anchor.toml").write_text('id = "a-0"\n')
    monkeypatch.setattr("anchor.cli.parse.launch.SETTINGS_FILE", config)
    pod = {"KUBERNETES_SERVICE_HOST": "set", "POD_NAME": "a-0"}
    found = [launch_of(f"--config={config}", **each) for each in ({}, {"INVOCATION_ID": "1"}, pod)]
    assert [each["deployment"] for each in found] == ["process", "systemd", "kubernetes"]


@pytest.mark.parametrize(
    ("cause", "command"),
    [(errno.ENOENT, "mkdir -p /b"), (errno.ENODEV, "sudo mount -a"), (None, "BACKUP_TO")],
)
def test_the_fix_for_a_backup_directory_follows_from_its_errno(cause, command):
    changes = {
        "node1.backup.failures": {"folder": "why"},
        "node1.backup.directory_errno": cause,
        "node1.launch.settings.backup-to": "/b",
    }
    assert command in str(problems(changes))


def test_a_broken_path_between_two_other_members_is_named():
    cluster = Cluster("node1", reports_with({}))
    for peer in cluster.documents["node2"]["status"]["peers"]:
        peer["connected"] = peer["id"] != "node3"
    [finding] = CHECKS["members"](cluster)
    assert (finding.result, finding.is_provisional) == (Result.WARN, True)
    assert finding.message.startswith("node2 cannot reach node3 at ")


def test_a_second_recovery_is_advised_only_while_it_loses_no_writes():
    [(_, stuck)] = problems(WRONG_RECOVERY)
    assert "recover --dir /data/node2 --members node1=host-node1:7001," in stuck.fix.command
    continued = {"node3.log": {"committed": [10, 4], "configuration": [9, 3]}}
    [(_, finding)] = problems(WRONG_RECOVERY | continued)
    assert (finding.members, "recover" in finding.fix.command) == (["node2"], False)
