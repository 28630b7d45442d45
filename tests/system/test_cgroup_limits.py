"""Memory limits from control groups."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.system import cgroup_limits


@pytest.fixture(autouse=True)
def groups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Put this process into a service's group, on a machine with 8 GiB."""
    own = tmp_path / "own"
    own.write_text("1:cpu:/elsewhere\n0::/system.slice/anchor.service\n")
    (tmp_path / "system.slice" / "anchor.service").mkdir(parents=True)
    pages = {"SC_PAGE_SIZE": 4096, "SC_PHYS_PAGES": 2 << 20}
    monkeypatch.setattr("os.sysconf", pages.__getitem__)
    monkeypatch.setattr(cgroup_limits, "_GROUPS", tmp_path)
    monkeypatch.setattr(cgroup_limits, "_OWN", own)
    return tmp_path


def test_without_limits_the_whole_machine_is_available(groups: Path) -> None:
    assert cgroup_limits.memory_bytes() == 8 << 30
    (groups / "memory.max").write_text("max\n")
    cgroup_limits._OWN.unlink()
    assert cgroup_limits.memory_bytes() == 8 << 30


@pytest.mark.parametrize("where", ["", "system.slice", "system.slice/anchor.service"])
def test_tightest_limit_of_any_ancestor_applies(groups: Path, where: str) -> None:
    (groups / where / "memory.max").write_text("1000000\n")
    assert cgroup_limits.memory_bytes() == 1_000_000


def write_v1_limits(groups: Path, group: str, memory: int) -> None:
    """Set the memory limit of a version 1 cgroup."""
    (groups / "memory" / group).mkdir(parents=True, exist_ok=True)
    (groups / "memory" / group / "memory.limit_in_bytes").write_text(f"{memory}\n")


@pytest.mark.parametrize("where", ["", "docker", "docker/1a2b"])
def test_cgroup_v1_limits_apply(groups: Path, where: str) -> None:
    """The limit may be on the process's own cgroup, on an ancestor, or on a container's root."""
    cgroup_limits._OWN.write_text(
        "5:cpuset:/\n4:memory:/docker/1a2b\n3:cpu,cpuacct:/docker/1a2b\n0::/\n"
    )
    write_v1_limits(groups, "", 9223372036854771712)
    assert cgroup_limits.memory_bytes() == 8 << 30
    write_v1_limits(groups, where, 1_000_000)
    assert cgroup_limits.memory_bytes() == 1_000_000
