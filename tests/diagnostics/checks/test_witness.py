"""What the checks report about two voters, with and without a witness."""

import pytest

from anchor.diagnostics.findings import Result
from anchor.system import mounts
from tests.support.diagnostics.doctor_reports import PAIR, launches, problems, witness_field
from tests.support.diagnostics.fixing import commands_in

DEGRADED = {"*.status.witness": witness_field(holders=["node1"])}
FAILING = witness_field(state="unreachable", error="timed out")
ALONE = {"node2": "unreachable", "*.status.leader_id": None}
START = "ls /data/node2/lock"
MOVE = 'witness set "${WITNESS:?}"'


def found(changes, started=(None, None, None)):
    return dict(problems(PAIR | changes, started))


def everywhere(state, **fields):
    return {"*.status.witness": witness_field(state=state, error="why", **fields)}


@pytest.mark.parametrize(
    ("changes", "message", "command"),
    [
        (
            {"node2.status.witness": FAILING},
            "node2, the witness at /nas/witness cannot be used",
            MOVE,
        ),
        (everywhere("missing"), "for node1, node2 and node3, the witness", "witness reset"),
        ({"node2.status.witness": witness_field(state="missing")}, "is missing", MOVE),
        ({"node2.status.witness": witness_field(state="rolled_back")}, "back", "witness reset"),
        (everywhere("damaged"), "cannot be used: why", "witness reset"),
        (everywhere("foreign"), "why", MOVE),
        (everywhere("fenced"), "why", "help backups"),
        (everywhere("pending", id=None, votes=False), "not been added", "set /nas/witness"),
        (DEGRADED, "only on the disk of node1", "members"),
        (DEGRADED | {"node2": "unreachable"}, "only on the disk of node1", START),
    ],
)
def test_a_problem_is_a_warning_and_costs_the_spare_voter(changes, message, command):
    findings = found(changes)
    assert findings.keys() - {"members"} == {"witness", "spare_members"}
    assert message in findings["witness"].message
    for name in ("witness", "spare_members"):
        assert (findings[name].result, command in findings[name].fix.command) == (Result.WARN, True)


def test_a_degraded_leader_has_a_quorum_without_the_witness():
    changes = everywhere("unreachable", holders=["node1"]) | {"node2": "unreachable"}
    assert "quorum" not in found(changes)


@pytest.mark.parametrize(
    ("witness", "message"),
    [
        (witness_field(holders=["node2"], waiting_for=["node2"]), "it waits for node2"),
        (FAILING, "no quorum, and the witness is unreachable"),
    ],
)
def test_a_node_that_cannot_lead_alone_gives_the_reason(witness, message):
    finding = found(ALONE | {"*.status.witness": witness})["quorum"]
    assert (finding.result, message in finding.message) == (Result.FAIL, True)
    assert finding.fix.command.startswith(START)


def test_removal_of_a_member_is_advised_only_if_there_is_a_leader():
    assert "member remove node2" in found(DEGRADED | {"node2": "unreachable"})["members"].fix.advice
    assert "member remove" not in found(ALONE)["members"].fix.advice


def test_two_voters_are_advised_to_add_a_witness():
    assert MOVE in found({"*.status.witness": None})["spare_members"].fix.command


@pytest.mark.system
def test_a_service_is_advised_to_install_the_witness_first():
    fix = found({"*.status.witness": None}, launches("systemd"))["spare_members"].fix
    install, change = commands_in(fix.command)
    assert install == ["sudo", "/usr/local/bin/anchor.pyz", "install", "--witness", "/nas/other"]
    assert change[1:4] == ["witness", "set", "/nas/other"]


@pytest.mark.system
def test_a_service_moves_its_witness_without_a_restart():
    fix = found({"node2.is_witness_local": True}, launches("systemd"))["witness"].fix
    assert [words[1:4] for words in commands_in(fix.command)] == [["witness", "set", "/nas/other"]]


def test_a_witness_on_a_members_disk_is_reported_except_in_a_local_cluster():
    changes = {"node2.is_witness_local": True}
    assert "on a local disk of node2" in found(changes)["witness"].message
    assert found(changes, launches("local_cluster")) == {}


def test_a_local_directory_is_told_from_a_mount_also_behind_a_link(tmp_path, monkeypatch):
    for name in ("own", "the nas/witness"):
        (tmp_path / name).mkdir(parents=True)
    links = {"near": tmp_path / "own", "far": "own/../the nas/witness", "loop": "loop"}
    for name, target in links.items():
        (tmp_path / name).symlink_to(target)
    (table := tmp_path / "mounts").write_text(
        f"/dev/a / ext4 rw 0 0\nnas:/a {tmp_path}/the\\040nas nfs4 rw 0 0\n"
    )
    monkeypatch.setattr(mounts, "MOUNTS", table)
    names = ("own", "the nas/witness", "absent", *links)
    assert [n for n in names if mounts.is_on_local_disk(f"{tmp_path}/{n}")] == ["own", "near"]
