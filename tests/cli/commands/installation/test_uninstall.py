"""What ``uninstall`` suggests deleting. ``tests/packaging`` runs it against a real systemd."""

from unittest.mock import Mock

import pytest

from anchor.cli.commands.installation import uninstall


@pytest.mark.parametrize(
    ("backups", "exception"), [("nas", ""), ("data/backups", ", except for {}"), (None, "")]
)
def test_only_the_nodes_own_data_may_be_deleted(backups, exception, tmp_path, monkeypatch, capsys):
    data, file = tmp_path / "data", tmp_path / "anchor.toml"
    location = tmp_path / backups if backups else "s3://bucket"
    data.mkdir()
    if backups:
        location.mkdir()
    file.write_text(f'dir = "{data}"\nbackup-to = "{location}"\n')
    monkeypatch.setattr(uninstall, "SETTINGS_FILE", file)
    for name in ("systemd", "_remove_service", "_chown_to_root"):
        monkeypatch.setattr(uninstall, name, Mock())
    assert uninstall.run(uninstall.RunUninstall()) == 0
    output = capsys.readouterr().out
    advice = f"The data remains in {data}; delete it if you do not need it"
    assert f"{advice}{exception.format(location)}\n" in output
    assert (f"The backups remain in {location}; keep them" in output) == bool(backups)
