"""Run fuzzing campaigns: ``python -m tests.fuzzing files member --minutes 60``.

Without a name, all targets run in turn, each for the given time. A failing input is saved in
``.cache/fuzzing`` and printed with the command that replays it, and the exit code is 1.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import sys
from pathlib import Path

from gevent import monkey

from tests.fuzzing.targets import load_target

TARGETS = {
    "backups": "backup files and their restore",
    "batches": "command batches, forwarded or in the log",
    "calls": "peer messages at a real port",
    "credentials": "certificates, tokens, access records and TLS hellos",
    "etcd_snapshots": "etcd snapshots and their restore",
    "files": "data directories with one damaged file",
    "grpc_api": "HTTP/2 and gRPC from etcd clients, at a real server",
    "handshakes": "the first bytes of a connection, with or without TLS",
    "imports": "files of other tools, for import",
    "member": "one Raft member that receives faulty messages",
    "peers": "HTTP/2 at the peer port, and in responses from peers",
    "records": "stored records that a node reads back",
    "replies": "responses that the Python clients receive",
    "requests": "raw HTTP/1 requests at a real server",
    "routes": "the contents of well-formed HTTP requests",
    "settings": "command lines, environment variables and configuration files",
    "snapshots": "damaged snapshots with valid checksums",
    "stale_messages": "stale and foreign Raft messages in a whole cluster",
    "wire": "peer messages, through the codec into the Raft core",
}
ALIASES = {
    "door": "grpc_api",
    "foreign": "imports",
    "hellos": "handshakes",
    "papers": "credentials",
    "slander": "stale_messages",
}  # former target names, which still work
ON_GEVENT = {"calls", "handshakes", "peers"}  # these use the real transport
CACHE_DIRECTORY = Path(__file__).parents[2] / ".cache" / "fuzzing"


def main() -> int:
    """Run the command. Return 1 if any input failed."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.fuzzing",
        description=__doc__,
        epilog="\n".join(f"{name:16}{description}" for name, description in TARGETS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("targets", nargs="*", metavar="TARGET", help="see below; default: all")
    parser.add_argument("--minutes", type=float, default=10.0, help="for each target")
    parser.add_argument("--inputs", type=int, default=0, help="stop after this many inputs")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--replay", type=Path, help="run only the input in this file")
    parser.add_argument(
        "--alone", action="store_true", help="do not record seeds from a real cluster"
    )
    arguments = parser.parse_args()
    names = [ALIASES.get(name, name) for name in arguments.targets] or list(TARGETS)
    if unknown := set(names) - TARGETS.keys():
        parser.error(f"no such target: {', '.join(sorted(unknown))}")
    if len(names) > 1:  # one process per target
        options = [option for option in sys.argv[1:] if option not in TARGETS | ALIASES]
        return max(run(name, *options) for name in names)
    if ON_GEVENT.intersection(names):
        monkey.patch_all()
    return fuzz(names[0], None if arguments.alone else recording(), arguments)


def run(name: str, *options: str) -> int:
    """Fuzz one target in a child process and return its exit code."""
    return subprocess.run(
        [sys.executable, "-m", "tests.fuzzing", name, *options], check=False
    ).returncode


def recording() -> Path:
    """Return the seeds recorded from a real cluster. They are kept so that replays work."""
    directory = CACHE_DIRECTORY / "recording"
    if not directory.exists():
        from tests.fuzzing.support.recording import record  # noqa: PLC0415 - after gevent's monkey patching

        record(directory)
    return directory


def fuzz(name: str, recorded: Path | None, arguments: argparse.Namespace) -> int:
    """Run a campaign or replay one input. Return 1 if any input failed."""
    from tests.fuzzing.campaign import Campaign  # noqa: PLC0415 - after gevent's monkey patching

    with load_target(name, recorded) as target:
        if arguments.replay:
            print(*sorted(target.fuzz(arguments.replay.read_bytes())), sep="\n")
            return 0
        campaign = Campaign(name, target, random.Random(arguments.seed), CACHE_DIRECTORY)
        campaign.run(60 * arguments.minutes, arguments.inputs)
    print(f"{name}, seed {arguments.seed}: {campaign}", flush=True)
    return 1 if campaign.failures else 0


if __name__ == "__main__":
    sys.exit(main())
