"""The users of a restored archive that a release or this version has written."""

import json
from contextlib import closing, contextmanager

import pytest

from anchor.fsm import StateMachine
from anchor.security.users import Accounts
from anchor.storage import DataDirectory
from tests.support.cluster.backups import await_archived, put
from tests.support.cluster.processes import NodeProcess
from tests.support.cluster.secure import new_token
from tests.support.ports import free_ports
from tests.support.released.running import require_sources, run_snapshot, run_subcommand
from tests.support.released.versions import VERSION_0_9
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class Site:
    """One host, whose successive clusters share an archive."""

    def __init__(self, path, sources):
        self.path, self.sources, self.ports = path, sources, free_ports(2)
        self.archive = path / "archive"
        self.archive.mkdir()

    @contextmanager
    def running_without_backups(self, name):
        node = NodeProcess("node1", self.ports, self.path / name, [])
        node.sources = self.sources
        node.start()
        try:
            eventually("the node responds", node.status)
            put(node, "unarchived")
            yield node
        finally:
            node.kill_and_wait()

    @contextmanager
    def running(self, name):
        flags = f"--backup-to={self.archive}", "--backup-continuous"
        node = NodeProcess("node1", self.ports, self.path / name, [], *flags)
        node.sources = self.sources
        node.start()
        try:
            await_archived(node)
            yield node
            put(node, "last")
            await_archived(node)
        finally:
            node.kill_and_wait()

    def restore(self, name, *words, sources=None):
        """Restore into a new directory, and return the users that have a token there."""
        port, http_port = self.ports
        flags = "--id=node1", f"--port={port}", f"--http-port={http_port}"
        run_snapshot(sources, "restore", *words, *flags, f"--dir={self.path / name}")
        with closing(DataDirectory.open(self.path / name, "node1")) as directory:
            accounts = Accounts.load(0, StateMachine(directory.state).access())
        return {token.user for token in accounts.tokens.values()}


@pytest.fixture(params=[VERSION_0_9, None], ids=["released", "new"])
def site(request, tmp_path):
    return Site(tmp_path, request.param and require_sources(request.param))


@pytest.mark.parametrize("site", [VERSION_0_9], ids=str, indirect=True)
def test_the_archives_end_has_its_own_users_after_an_old_file_was_tried(site, tmp_path):
    monday = tmp_path / "monday.backup"
    with site.running("original") as node:
        cluster = f"--cluster-id={node.status()['cluster_id']}"
        new_token(node, "leaked", "app/")
        run_snapshot(site.sources, "save", monday, f"--endpoints={node.url}")
        assert node.request("DELETE", "/users/leaked")[0] < 300
        new_token(node, "app", "app/")
    shown = run_subcommand(None, "recover", "--show", f"--dir={node.directory}").stdout.decode()
    (report,) = json.loads(run_snapshot(None, "info", site.archive, "--json"))["clusters"]
    assert f"ends at revision {report['periods'][-1]['to_revision']}." in shown
    assert site.restore("tried", monday, sources=site.sources) == {"leaked"}
    with site.running("tried") as node:
        new_token(node, "operator", "app/")
    assert site.restore("friday", site.archive, cluster) == {"app", "operator"}


def test_an_intruders_token_is_gone_after_users_old_and_stays_gone(site):
    with site.running("original") as node:
        cluster = f"--cluster-id={node.status()['cluster_id']}"
        new_token(node, "app", "app/")
        put(node, "good")
        revision = eventually("the node responds", node.status)["revision"]
        new_token(node, "eve", "")
    good = f"--to={revision}"
    assert site.restore("exact", site.archive, good, "--users=old") == {"app"}

    # The release includes the changes up to the next revision.
    point = good if site.sources is None else f"--to={revision - 1}"
    assert site.restore("clean", site.archive, point, "--users=old", sources=site.sources) == {
        "app"
    }
    with site.running("clean"):
        pass
    assert site.restore("again", site.archive, cluster, good) == {"app"}
    if site.sources is None:  # The release does not record that it has dropped users.
        assert site.restore("later", site.archive, cluster) == {"app"}


def test_a_user_who_was_removed_before_the_first_new_backup_stays_removed(site):
    sources = site.sources
    with site.running("original") as node:
        cluster = f"--cluster-id={node.status()['cluster_id']}"
        new_token(node, "app", "app/")
        new_token(node, "former", "app/")
    assert site.restore("first", site.archive, sources=sources) == {"app", "former"}
    with site.running_without_backups("first") as node:
        assert node.request("DELETE", "/users/former")[0] < 300
    with site.running("first"):
        pass
    assert site.restore("second", site.archive, cluster, sources=sources) == {"app"}
