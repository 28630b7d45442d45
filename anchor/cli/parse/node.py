"""Builds and validates the settings of a node, or of all nodes of ``--cluster``."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.cli.options import address_checks
from anchor.cli.options.loader import OptionValue
from anchor.cli.options.options import SETTING_OPTIONS
from anchor.cli.parse.actions import RunCluster, RunNode
from anchor.cli.parse.sources import DEFAULT_PORT, with_port
from anchor.cli.parse.tls import TLS_OPTIONS, credentials, files_in
from anchor.settings import (
    HTTP_PORT_OFFSET,
    Settings,
    is_wildcard,
    join_address,
    split_address,
)

if TYPE_CHECKING:
    from anchor.cli.parse.sources import Sources


MIN_HEARTBEATS_PER_ELECTION_TIMEOUT = 3
"""An election timeout must span several heartbeats, or one lost packet triggers an election."""

IMAGE_VARIABLE = "_ANCHOR_IMAGE"  # set by examples/docker/Dockerfile


def add_image_defaults(sources: Sources, *, has_arguments: bool) -> None:
    """Name a single node in the container image, unless a flag, a variable or the file does.

    A node with peers needs an ID and an address of its own. But a container that is given neither,
    and no arguments, gets the defaults in any case.
    """
    is_default_command = not (has_arguments or sources.given.keys() & {"id", "advertise"})
    if is_default_command or sources.is_unset("peers"):
        sources.given.setdefault("id", OptionValue("node1", "--id node1"))
        if not has_arguments or is_wildcard(sources.get("host", "127.0.0.1")):
            sources.given.setdefault("advertise", OptionValue("localhost", "--advertise localhost"))


def _common_settings(sources: Sources) -> dict[str, Any]:
    """Return the settings that apply both to a single node and to ``--cluster``."""
    values = {each.setting: sources.get(each.name, each.default) for each in SETTING_OPTIONS}
    election, heartbeat = values["election_timeout_ms"], values["heartbeat_ms"]
    if election < MIN_HEARTBEATS_PER_ELECTION_TIMEOUT * heartbeat:
        sources.add_problem(
            f"{sources.label('election-timeout', '1s')}: must be at least "
            f"{MIN_HEARTBEATS_PER_ELECTION_TIMEOUT} times the heartbeat, "
            f"which is {heartbeat}ms; {MIN_HEARTBEATS_PER_ELECTION_TIMEOUT * heartbeat}ms or more"
        )
    for name in (
        "backup-every",
        "backup-keep",
        "backup-then",
        "backup-continuous",
        "backup-recipient",
        "backup-verify-every",
    ):
        is_used = name in sources.given and sources.get(name) is not False
        if is_used and sources.is_unset("backup-to") and sources.all_read:
            sources.add_problem(f"{sources.label(name)}: requires --backup-to LOCATION")
    _check_witness_credentials(sources)
    _check_insecure(sources)
    return {"host": sources.get("host", "127.0.0.1"), **values}


def _check_insecure(sources: Sources) -> None:
    """Reject ``--insecure`` beside TLS. It would open the node if TLS were dropped by mistake."""
    enabling = [name for name in ("secure", "tls-cert", "cert-file") if sources.get(name)]
    if enabling and sources.get("insecure"):
        given = sources.given["insecure"].label.removesuffix(" yes")
        sources.add_problem(
            f"{given}: conflicts with {sources.label(enabling[0])}; remove it to use TLS"
        )


def _check_witness_credentials(sources: Sources) -> None:
    """Reject credentials that would never be sent."""
    if not sources.all_read:
        return
    if "witness-key" in sources.given and sources.is_unset("witness-cert"):
        sources.add_problem(f"{sources.label('witness-key')}: requires --witness-cert")
    has_host = sources.get("witness", "").startswith("https://")
    for name in ("witness-token-file", "witness-cert"):
        if name in sources.given and not has_host and sources.is_unset("witness-hosts"):
            sources.add_problem(
                f"{sources.label(name)}: requires --witness https://HOST:PORT/KEY or "
                "--witness-hosts, which name the servers that may receive it"
            )


def plan_node(sources: Sources, warnings: tuple[str, ...]) -> RunNode:
    """Build the settings of one node. Errors are appended to ``sources.problems``."""
    if "id" not in sources.given and sources.all_read:
        sources.add_problem("--id: is required; name this node, for example --id node1")
    node_id = sources.get("id", "")
    port = sources.get("port", DEFAULT_PORT)
    http_port = sources.get("http-port", port + HTTP_PORT_OFFSET)
    if http_port > 65535:
        sources.add_problem(
            f"{sources.label('port')}: adding {HTTP_PORT_OFFSET} exceeds 65535; set --http-port"
        )
    if http_port == port:
        sources.add_problem(f"{sources.label('http-port')}: must differ from --port")
    host = sources.get("host", "127.0.0.1")
    advertise = with_port(sources.get("advertise", ""), port)
    if is_wildcard(host) and "advertise" not in sources.given:
        sources.add_problem(
            f"{sources.label('host')}: peers cannot connect to a wildcard address; "
            "add --advertise HOST"
        )
    reachable = split_address(advertise)[0] if advertise and not sources.problems else host
    own_address = advertise or join_address(host, port)
    peers = tuple(
        peer
        for peer in sources.get("peers", ())
        if peer != own_address and not address_checks.is_own_address(peer, host, port)
    )
    expected = sources.get("bootstrap-expect", 0)
    if sources.get("peers") and not peers and expected != 1:
        sources.add_problem(
            f"{sources.label('peers')}: lists only this node; "
            "list other nodes, or omit it on the first node of a new cluster"
        )
    _check_joining(sources)
    settings = Settings(
        node_id=node_id,
        port=port,
        directory=sources.get("dir") or Path("data") / node_id,
        peers=peers,
        http_port=http_port,
        advertise=own_address,
        http_advertise=with_port(sources.get("http-advertise", reachable), http_port),
        learner=sources.get("learner", False),
        replace=sources.get("replace", False),
        replace_lost=sources.get("replace-lost", False),
        rejoin=sources.get("rejoin", False),
        # With --bootstrap-expect 1, the listed node bootstraps alone and all others join it.
        bootstrap_expect=expected if expected > 1 else 0,
        is_alone=_is_alone(sources),
        credentials=credentials(sources),
        is_permissive=sources.get("secure-mode") == "permissive",
        **_common_settings(sources),
    )
    # After an error the addresses may be invalid, so they are not checked.
    address_warnings = [] if sources.problems else _address_warnings(sources, settings)
    options = {name: given.value for name, given in sources.given.items()}
    return RunNode(settings, (*warnings, *address_warnings), options)


def _is_alone(sources: Sources) -> bool:
    """Return whether the node has ``--bootstrap-expect 1`` and no ``--peers``."""
    return bool(sources.get("bootstrap-expect") == 1) and sources.is_unset("peers")


def _check_joining(sources: Sources) -> None:
    """Check that the join options have ``--peers``, and that a learner does not bootstrap."""
    for name in ("bootstrap-expect", "learner", "replace", "replace-lost"):
        if name == "bootstrap-expect" and _is_alone(sources):
            continue
        if sources.get(name) and sources.is_unset("peers") and sources.all_read:
            sources.add_problem(
                f"{sources.label(name)}: requires --peers with the other nodes' addresses"
            )
    if sources.get("learner") and sources.get("bootstrap-expect"):
        sources.add_problem(
            f"{sources.label('learner')}: conflicts with {sources.label('bootstrap-expect')}: "
            "a learner can only join an existing cluster"
        )


def _address_warnings(sources: Sources, settings: Settings) -> list[str]:
    """Return warnings about advertised addresses that may be unreachable."""
    advertised = "advertise" if "advertise" in sources.given else "host"
    addresses = {sources.label(advertised, settings.host): settings.address}
    if "http-advertise" in sources.given:
        addresses[sources.label("http-advertise")] = settings.http_address
    address_warnings = {
        label: address_checks.advertise_warning(address, settings)
        for label, address in addresses.items()
    }
    return [f"{label}: {warning}" for label, warning in address_warnings.items() if warning]


CLUSTER_CONFLICTS = {
    "id": "the nodes are named node1, node2 and so on",
    "peers": "the nodes' peers are set automatically",
    "bootstrap-expect": "the cluster bootstraps automatically",
    **dict.fromkeys(("learner", "rejoin"), "all nodes are voters"),
    **dict.fromkeys(("replace", "replace-lost"), "the nodes are new or keep their data"),
    "advertise": "all nodes run on this machine",
    "http-advertise": "all nodes run on this machine",
    **dict.fromkeys(
        TLS_OPTIONS,
        "use --secure with the directory that 'secure new' created for node1, node2 and so on",
    ),
}


def plan_cluster(sources: Sources, warnings: tuple[str, ...]) -> RunCluster:
    """Build the settings of all nodes. Errors are appended to ``sources.problems``."""
    for name, reason in CLUSTER_CONFLICTS.items():
        if name in sources.given and sources.get(name) != ():
            sources.add_problem(
                f"{sources.label(name)}: conflicts with {sources.label('cluster')}: {reason}"
            )
    size = sources.get("cluster", 2)
    port = sources.get("port", DEFAULT_PORT)
    http_port = sources.get("http-port", port + HTTP_PORT_OFFSET)
    for name, first in (("port", port), ("http-port", http_port)):
        if first + size - 1 > 65535:
            sources.add_problem(
                f"{sources.label(name, first)}: {size} consecutive ports from {first} would "
                "exceed 65535; choose a lower port"
            )
    if abs(http_port - port) < size:
        sources.add_problem(
            f"{sources.label('http-port', http_port)}: the {size} ports from {http_port} and the "
            f"{size} from {port} overlap; change --port or --http-port"
        )
    directory = sources.get("dir") or Path("data")
    host = sources.get("host", "127.0.0.1")
    reachable = host
    if is_wildcard(host):
        reachable = "::1" if ":" in host else "127.0.0.1"
    secure: Path | None = sources.get("secure")
    common = _common_settings(sources)
    nodes = tuple(
        Settings(
            node_id=f"node{i + 1}",
            port=port + i,
            directory=directory / f"node{i + 1}",
            http_port=http_port + i,
            advertise=join_address(reachable, port + i),
            http_advertise=join_address(reachable, http_port + i),
            credentials=files_in(secure / f"node{i + 1}") if secure else None,
            **common,
        )
        for i in range(size)
    )
    return RunCluster(nodes, directory, warnings)
