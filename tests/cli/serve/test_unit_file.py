"""The systemd unit file."""

from __future__ import annotations

from pathlib import Path

from anchor.cli.serve.unit_file import mounts_target, quoted, quoted_program, unit

EXAMPLE = Path(__file__).parents[3] / "examples" / "anchor.service"


def test_example_matches_the_generated_unit_except_for_its_command() -> None:
    _, head, example = EXAMPLE.read_text().partition("[Unit]")
    command = example.partition("ExecStart=")[2].partition("\n# ")[0]
    assert head + example == unit(command)


def test_unit_allows_only_the_needed_directories_and_privileged_ports() -> None:
    text = unit("x", [Path("/srv/a b")], (7001, 443))
    assert 'ReadWritePaths=-"/srv/a b"\n' in text
    assert "AmbientCapabilities=CAP_NET_BIND_SERVICE\n" in text
    assert "Capabilities=CAP" not in unit("x", (), (7001, 8001))


def test_unit_names_a_shared_directory_only_if_it_would_be_read_only() -> None:
    mounted = unit("x", shared=[Path("/mnt/nas/witness"), Path("/usr/local/backups")])
    assert "ProtectSystem=full\n" in mounted
    assert "/mnt" not in mounted
    assert "ReadWritePaths=-/usr/local/backups\n" in mounted
    assert "ProtectSystem=strict\n" in unit("x", shared=[Path("/usr/local/backups")])


def test_unit_names_a_link_into_a_system_directory(tmp_path: Path) -> None:
    (link := tmp_path / "backups").symlink_to("/usr/local/backups")
    assert f"ReadWritePaths=-{link}\n" in unit("x", shared=[link])


def test_a_service_with_a_witness_elsewhere_can_still_use_a_directory() -> None:
    assert "ProtectSystem=full\n" in unit("x", has_witness=True)


def test_quoting_escapes_systemd_expansions() -> None:
    assert quoted("/usr/bin/python3.11") == "/usr/bin/python3.11"
    assert quoted('/a b/%H/$X/"') == '"/a b/%%H/$X/\\""'
    assert quoted("/it's") == '"/it\'s"'
    assert quoted_program("/usr/bin/python3.11") == "/usr/bin/python3.11"
    assert quoted_program("/it's/$X") == '/usr/bin/env "/it\'s/$$X"'


def test_unit_waits_for_the_mount_of_the_data_directory() -> None:
    assert 'RequiresMountsFor="/srv/a b"\n' in unit("x", [Path("/srv/a b")])


def test_the_target_names_every_possible_mount_point_of_a_linked_directory(tmp_path: Path) -> None:
    (link := tmp_path / "backups").symlink_to("/.mnt/nas-1/ü %")
    names = r"\x2emnt-nas\x2d1-\xc3\xbc\x20\x25.mount \x2emnt-nas\x2d1.mount \x2emnt.mount"
    assert f" {names}\n" in mounts_target([link])
