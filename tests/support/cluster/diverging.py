"""Makes a real node's state differ from the other members', and recovers such nodes."""

import shutil
from contextlib import closing

from anchor.fsm.encoding import records
from anchor.storage import DataDirectory
from tests.support.cli.processes import run
from tests.support.cluster.processes import NodeProcess
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually


def write(node, key):
    eventually(
        f"{key} is written",
        lambda: node.status() and node.request("PUT", f"/kv/{key}", b"v")[0] == 200,
    )


def diverge(node):
    """Change the digest of a stopped node."""
    with closing(DataDirectory.open(node.directory, node.node_id)) as directory:
        applied = records.decode_applied(directory.state.get(records.APPLIED_KEY))
        diverged = applied._replace(digest=b"?" * records.DIGEST_BYTES)
        directory.state.write({records.APPLIED_KEY: records.encode_applied(diverged)})


def reason_for_exit(node):
    """Wait until the node has failed, and return the last line of its log."""
    assert node.process.wait(READY_SECONDS) == 1
    node.process = None
    return node.log_path.read_text().splitlines()[-1]


def recover(node, *others, flags=()):
    """Run ``recover`` on the first node's directory, with these nodes as the members."""
    members = ",".join(f"{each.node_id}={each.address}" for each in (node, *others))
    return run("recover", f"--dir={node.directory}", f"--members={members}", "--yes", *flags)


def export_copy(node):
    """Follow the manual's "Reading a former member's directory"."""
    copy = NodeProcess(node.node_id, free_ports(2), node.directory.parent / "copy" / "data", [])
    shutil.copytree(node.directory, copy.directory)
    assert recover(copy, flags=["--no-fence"]).returncode == 0
    copy.start()
    try:
        eventually("the copy leads", lambda: (copy.status() or {}).get("leader_id"))
        return run("export", f"--endpoints={copy.url}").stdout
    finally:
        copy.kill_and_wait()
