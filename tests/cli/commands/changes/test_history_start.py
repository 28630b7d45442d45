"""``log`` reports where an incomplete history begins, and stays readable after ``bench``."""

import pytest

from anchor.client import Client
from tests.support.cli.in_process import anchor, app, client, endpoint
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster

__all__ = ["anchor", "app", "client", "endpoint"]

pytestmark = pytest.mark.system


@pytest.mark.parametrize("has_archive", [False, True])
def test_log_reports_that_older_changes_are_gone(anchor, tmp_path, has_archive):
    flags = [f"--backup-to={tmp_path / 'backups'}", "--backup-continuous"] if has_archive else []
    with running_cluster(tmp_path, 1, *flags) as cluster:
        address = f"127.0.0.1:{cluster.nodes[0].http_port}"

        def log(*words):
            return anchor("log", *words, endpoints=address)

        with Client(address) as writer:
            for key in ("app/flag", "a", "b", "c", "d"):
                writer.put(key, "1")
            assert log("app/").err == ""
            writer.administer("POST", "/compact", {"revision": 4})
        for words in ([], ["--json"], ["--limit", 5]):
            result = log("app/", *words)
            assert (result.code, result.out) == (0, "")
            assert result.err.startswith("the history begins at revision 4 (20")
            assert ("--archive" in result.err) == has_archive
        assert log("--since", 5).err == log("--limit", 1).err == ""
        too_early = log("--since", "1h")
        assert too_early.code != 0
        assert ("--archive" in too_early.err) == has_archive


def test_bench_takes_two_lines_of_the_log(anchor, client, app, endpoint):
    client.put(app + "flag", "on")
    assert run("bench", "--duration=1s", "--prefix", app, "--endpoints", endpoint).returncode == 0
    setting, writes, deletions = (line.split() for line in anchor("log", app).out.splitlines())
    assert setting[-1] == app + "flag"
    count = sum(int(words[7].replace(",", "")) for words in (writes, deletions))
    assert len(anchor("log", writes[5]).out.splitlines()) == count
    assert len(anchor("log", app, "--json").out.splitlines()) == count + 1
