"""Builds the commands that start, restart and reconfigure a member, the way it was deployed.

A command is one line for a POSIX shell. A value that only the operator knows is a shell variable in
the form ``"${NAME:?}"``, so that the shell runs nothing while it is unset. No command deletes data
or forces a membership change.
"""

from __future__ import annotations

import shlex
from itertools import count
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.conventions.addresses import is_ip_address
from anchor.diagnostics.findings import Fix
from anchor.settings import HTTP_PORT_OFFSET, LOCK_FILE, is_wildcard, split_address
from anchor.system.listening import is_loopback

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.diagnostics.findings import Cluster

_SERVICE = "sudo /usr/local/bin/anchor.pyz install"  # RHEL's sudo does not search that directory
_HELM = 'helm upgrade "${RELEASE:?}" "${CHART:?}" --reuse-values'
_CHART_MANUAL = "anchor.pyz help kubernetes"
_ADDRESS_OPTIONS = ("port", "http-port", "advertise", "http-advertise")


class Variable(NamedTuple):
    """A shell variable that the operator must set, and the text that follows its value."""

    name: str
    suffix: str = ""


type Options = Mapping[str, str | bool | Variable]
"""Values by flag name. True stands for a switch."""


def word(value: object) -> str:
    """Return a value as one word of a shell command."""
    if isinstance(value, Variable):
        return f'"${{{value.name}:?}}"' + (value.suffix and shlex.quote(value.suffix))
    return shlex.quote(str(value))


def with_flags(command: str, options: Options) -> str:
    """Append options to a command. That of ``--backup-then`` is secret, so it is a variable."""
    words = [command]
    for name, given in options.items():
        value = Variable("BACKUP_THEN") if name == "backup-then" else given
        separator = "=" if isinstance(value, str) and value.startswith("-") else " "
        words.append(f"--{name}" if value is True else f"--{name}{separator}{word(value)}")
    return " ".join(words)


class Process:
    """A node that was started with a command line. Other deployments override what differs."""

    def __init__(self, cluster: Cluster, member_id: str) -> None:
        document = cluster.documents[member_id]
        self._cluster = cluster
        self._id = member_id
        self._directory = PurePosixPath(document["directory"])
        self._program = shlex.join(document["launch"]["program"])
        self._options: dict[str, Any] = document["launch"]["options"]

    @property
    def restart_advice(self) -> str:
        """The beginning of the sentence that introduces ``restart``."""
        return f"Stop {self._id}, and start it again"

    def subcommand(self, *words: str | Variable) -> str:
        """Return a subcommand for this member's host, where the program may not be on the path."""
        return " ".join((self._program, *map(word, words)))

    def restart(self, changes: Options | None = None) -> str:
        """Return the command that runs this member with changed options."""
        return self._command({**self._options, **(changes or {})})

    def _command(self, options: dict[str, Any]) -> str:
        if "secure" in options:
            options.pop("insecure", None)  # the two conflict
        return with_flags(self._program, options)

    def move_data(self) -> str:
        """Return the command that moves the stopped member's data into ``$VOLUME``."""
        restart = self.restart({"dir": Variable("VOLUME", f"/{self._directory.name}")})
        return f"mv {word(self._directory)} {word(Variable('VOLUME', '/'))} && {restart}"

    def enable_tls(self, certificates: str) -> str:
        """Return the first step to TLS, given the directory of all nodes' certificates."""
        return self.restart({"secure": f"{certificates}/{self._id}", "secure-mode": "permissive"})

    def renewal_advice(self, _certificate: str) -> str:
        """Return the clause that says how a renewed certificate file reaches this member."""
        return "Copy a new one there"

    def start_advice(self, member_id: str) -> str:
        """Return the sentence that introduces ``start``."""
        return f"If {member_id} is not running, start it on its host"

    def start(self, member_id: str) -> str:
        """Return the command for a member that sent no report, assuming that it is set up alike.

        It starts nothing unless the data is where it is expected.
        """
        member = self._cluster.members[member_id]
        options = self._options_for(member_id)
        host, port = split_address(member["address"])
        options["port"] = str(port)
        if member["http_address"]:
            options["http-port"] = str(split_address(member["http_address"])[1])
        if is_wildcard(options.get("host", "")):
            options["advertise"] = host
        elif not (is_loopback(host) or is_ip_address(host)):
            # On its own host, a name may resolve to 127.0.1.1, and 0.0.0.0 could expose the node.
            options |= {"host": Variable("LISTEN_ADDRESS"), "advertise": host}
        elif "host" in options or not is_loopback(host):
            options["host"] = host
        lock: object = PurePosixPath(options["dir"], LOCK_FILE)
        own_host = split_address(self._cluster.members[self._id]["address"])[0]
        if host == own_host and options["dir"] == str(self._directory) and member_id != self._id:
            options["dir"], lock = Variable("DIR"), Variable("DIR", f"/{LOCK_FILE}")
        return f"ls {word(lock)} && {with_flags(self._program, options)}"

    def upgrade(self, member_id: str) -> str:
        """Return the command that runs another member with this member's program."""
        return self.start(member_id)

    def add_voter(self, member_id: str) -> str:
        """Return the command that starts a new node, which joins the cluster.

        It has its own directory and ports, so it also works on this member's host.
        """
        options = self._options_for(member_id)
        options.pop("bootstrap-expect", None)
        if options["dir"] == str(self._directory):
            options["dir"] = f"{self._directory}-{member_id}"
        members = self._cluster.members.values()
        addresses = (each[field] for each in members for field in ("address", "http_address"))
        used = {split_address(each)[1] for each in addresses if each}
        own = self._cluster.members[self._id]
        for name, address in (("port", own["address"]), ("http-port", own["http_address"])):
            first = split_address(address)[1] if address else max(used)
            used.add(port := next(each for each in count(first) if each not in used))
            options[name] = str(port)
        if not is_loopback(split_address(own["address"])[0]):
            options |= {"host": "0.0.0.0", "advertise": Variable("NEW_HOST")}  # noqa: S104 - as in the manual
        return with_flags(self._program, options)

    def set_witness(self, location: Variable) -> Fix:
        """Return the steps that give the members access to a location and make it the witness."""
        return Fix("Then run", client_command(self._cluster, "witness", "set", location))

    def _options_for(self, member_id: str) -> dict[str, Any]:
        """Return this member's options with the other's ID, also in paths, and no own address."""
        options: dict[str, Any] = {"id": member_id}
        for name, value in {**self._options, "dir": str(self._directory)}.items():
            if isinstance(value, str) and value.startswith("/"):
                parts = (member_id if part == self._id else part for part in value.split("/"))
                options[name] = "/".join(parts)
            elif name not in {"id", "learner", *_ADDRESS_OPTIONS}:
                options[name] = value
        others = (each["address"] for i, each in self._cluster.members.items() if i != member_id)
        return options | {"peers": ",".join(others)}


class LocalCluster(Process):
    """A node of ``--cluster N``. All nodes restart together."""

    @property
    def restart_advice(self) -> str:
        return "Stop the local cluster, and start it again"

    def restart(self, changes: Options | None = None) -> str:
        options = {"cluster": self._options["bootstrap-expect"], **self._options}
        for name in ("id", "peers", "bootstrap-expect", "advertise", "http-advertise"):
            options.pop(name, None)
        for name in options.keys() & {"dir", "secure"}:
            options[name] = str(PurePosixPath(options[name]).parent)
        for name in options.keys() & {"port", "http-port"}:
            options[name] = str(int(options[name]) + 1 - int(self._id.removeprefix("node")))
        defaults = {
            "http-port": str(int(options["port"]) + HTTP_PORT_OFFSET),
            "host": "127.0.0.1",
            "log-format": "text",
        }
        options = {name: value for name, value in options.items() if value != defaults.get(name)}
        return self._command({**options, **(changes or {})})

    def start_advice(self, member_id: str) -> str:
        return self.restart_advice if self._includes(member_id) else super().start_advice(member_id)

    def start(self, member_id: str) -> str:
        """Restart all nodes, since one that runs on its own would block the next ``--cluster``."""
        return self.restart() if self._includes(member_id) else super().start(member_id)

    def _includes(self, member_id: str) -> bool:
        size = int(self._options["bootstrap-expect"])
        return member_id in {f"node{number + 1}" for number in range(size)}

    def move_data(self) -> str:
        parent = self._directory.parent
        restart = self.restart({"dir": Variable("VOLUME", f"/{parent.name}")})
        return f"mv {word(parent)} {word(Variable('VOLUME', '/'))} && {restart}"

    def enable_tls(self, certificates: str) -> str:
        return self.restart({"secure": certificates})


class Service(Process):
    """A systemd service from ``install``, which keeps the settings that are omitted."""

    @property
    def restart_advice(self) -> str:
        return f"On the host of {self._id}, restart the service"

    def restart(self, changes: Options | None = None) -> str:
        return with_flags(_SERVICE, changes) if changes else "sudo systemctl restart anchor"

    def move_data(self) -> str:
        return f"sudo systemctl stop anchor && sudo {super().move_data()}"

    def renewal_advice(self, certificate: str) -> str:
        if str(PurePosixPath(certificate).parent) != self._options.get("secure"):
            return super().renewal_advice(certificate)  # ``install`` copies only that directory
        return f"Install a new one on that host with '{_SERVICE} --secure DIR'"

    def start(self, _member_id: str) -> str:
        return self.restart()

    def upgrade(self, _member_id: str) -> str:
        return "sudo ./anchor.pyz install" + " --insecure" * ("insecure" in self._options)

    def add_voter(self, member_id: str) -> str:
        return "sudo ./anchor.pyz install" + super().add_voter(member_id).removeprefix(
            self._program
        )

    def set_witness(self, location: Variable) -> Fix:
        """Without a witness, the service's sandbox forbids writes to a shared directory."""
        fix = super().set_witness(location)
        if self._cluster.witness is not None:
            advice = "Give each service any new credentials with 'install' first"
            return Fix(f"{advice}. {fix.advice}", fix.command)
        advice = "Run the 'install' on the other hosts first; writes pause while it restarts one"
        install = self.restart({"witness": location})
        return Fix(f"{advice}. {fix.advice}", f"{install} && {fix.command}")


class Pod(Process):
    """A pod of the Helm chart. The manual has the steps for volumes and certificates."""

    @property
    def restart_advice(self) -> str:
        return "Restart the pods"

    def subcommand(self, *words: str | Variable) -> str:
        return " ".join(("anchor.pyz", *map(word, words)))

    def restart(self, changes: Options | None = None) -> str:
        if not changes:
            return self.start(self._id)
        if changes.keys() & {"backup-to", "backup-then"}:
            return _CHART_MANUAL
        if "witness" in changes and not self._is_same_kind_of_witness(str(changes["witness"])):
            return _CHART_MANUAL
        return " ".join((_HELM, *(self._set(name, value) for name, value in changes.items())))

    def _is_same_kind_of_witness(self, location: str) -> bool:
        """Return whether the release's ``witness.volume`` and Secrets also suit this location."""
        own = self._options.get("witness", "")
        kinds = ("/witness/", "s3://", "http://", "https://")
        return any(own.startswith(kind) and location.startswith(kind) for kind in kinds)

    @staticmethod
    def _set(flag: str, value: object) -> str:
        """Return Helm's option for a flag. Helm splits at commas and removes backslashes."""
        if value is True:
            return f"--set settings.{flag}=true"
        escaped = str(value).replace("\\", r"\\").replace(",", r"\,")
        return "--set-string " + word(f"{_value_name(flag)}={escaped}")

    def move_data(self) -> str:
        return _CHART_MANUAL

    def enable_tls(self, _certificates: str) -> str:
        return _CHART_MANUAL

    def start_advice(self, member_id: str) -> str:
        if self._is_running(member_id):
            return f"Restart the pod {member_id}"
        if self._ordinal(member_id) is None:
            return f"{member_id} is not a pod of this release, so start it where it ran. See"
        return (
            f"If the pod exists, 'kubectl describe pod {member_id}' shows its state. If it was "
            "scaled away, it still counts for the quorum. Restore it with this command, and add "
            "--force-conflicts if Helm 4 reports a conflict after 'kubectl scale'"
        )

    def start(self, member_id: str) -> str:
        """Delete only a pod that is known to exist. Otherwise give every member a pod."""
        if self._is_running(member_id):
            return f"kubectl delete pod {word(member_id)}"
        if self._ordinal(member_id) is None:
            return _CHART_MANUAL
        last = max(self._ordinal(each) or 0 for each in self._cluster.members)
        return f"{_HELM} --set replicas={last + 1}"

    def _is_running(self, member_id: str) -> bool:
        if member_id == self._id:
            return True
        return self._ordinal(member_id) is not None and member_id in self._cluster.alive

    def _ordinal(self, member_id: str) -> int | None:
        """Return the member's number in this pod's StatefulSet, or None if it is not in it."""
        name, _, number = member_id.rpartition("-")
        return int(number) if name == self._id.rpartition("-")[0] and number.isdecimal() else None

    def upgrade(self, _member_id: str) -> str:
        version = self._cluster.statuses[self._id]["version"]
        return f"{_HELM} --set-string image.tag={word(version)}"

    def add_voter(self, _member_id: str) -> str:
        return f"{_HELM} --set replicas={max(3, len(self._cluster.voters) + 1)}"

    def set_witness(self, location: Variable) -> Fix:
        fix = super().set_witness(location)
        advice = "Give the pods access with the chart's witness values first"
        return Fix(f"{advice}. {fix.advice}", fix.command)


def _value_name(flag: str) -> str:
    return "witness.location" if flag == "witness" else f"settings.{flag}"


_DEPLOYMENTS = {"local_cluster": LocalCluster, "systemd": Service, "kubernetes": Pod}


def deployment_of(cluster: Cluster, member_id: str = "") -> Process:
    """Return the commands for a member that sent a report; by default, for the local node."""
    member_id = member_id or cluster.node_id
    kind = cluster.documents[member_id]["launch"]["deployment"]
    return _DEPLOYMENTS.get(kind, Process)(cluster, member_id)


def start_fix(cluster: Cluster, member_id: str, preamble: str = "") -> Fix:
    """Return the fix for a member that sent no report."""
    deployment = deployment_of(cluster)
    return Fix(preamble + deployment.start_advice(member_id), deployment.start(member_id))


def local_endpoint(cluster: Cluster) -> str:
    """Return the URL of the local node."""
    scheme = "https" if cluster.local["certificate"] else "http"
    return f"{scheme}://{cluster.local['status']['http_address']}"


def client_command(cluster: Cluster, *words: str | Variable) -> str:
    """Return a subcommand that is sent to the local node."""
    return deployment_of(cluster).subcommand(*words, "--endpoints", local_endpoint(cluster))
