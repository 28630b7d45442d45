"""Checks that every port requires TLS, and that no certificate or token needs replacing."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.conventions.units import format_duration, format_exact_duration
from anchor.diagnostics.deployments import deployment_of
from anchor.diagnostics.findings import Finding, Fix, Result, listed, passed
from anchor.settings import split_address
from anchor.system.listening import is_loopback

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

WARNING_DAYS = 30  # as in the node's log and the alert rules
FAILURE_DAYS = 7  # an expired certificate would keep ``doctor`` itself from connecting
_CERTIFICATES = "./secure"
_DAY_SECONDS = 86_400


def check_tls(cluster: Cluster) -> list[Finding]:
    """Warn about ports that accept plaintext. The fix is the next step of the rolling change."""
    order = cluster.leader_last()
    plain = [i for i in order if cluster.documents[i]["certificate"] is None]
    permissive = [i for i in order if cluster.documents[i]["is_permissive"]]
    if not (members := plain or permissive):
        # A member that is down may have missed the change. The check ``members`` reports it.
        have_all_reported = cluster.members.keys() <= cluster.documents.keys()
        return passed("all ports require TLS") if have_all_reported else []
    is_local = all(is_loopback(cluster.documents[i]["host"]) for i in members)
    clients = "any user of the host" if is_local else "anyone on the network"
    message = f"{clients} can read and change all data without TLS, through {listed(members)}"
    if all(cluster.documents[i]["is_auth_enabled"] for i in members):
        message = (
            "authentication is enabled, but passwords, tokens and peer traffic are unprotected: "
            f"{clients} can intercept them or act as a member, through {listed(members)}"
        )
    deployment = deployment_of(cluster, members[0])
    if not plain:
        advice = f"Switch all clients to TLS and tokens. {deployment.restart_advice} in strict mode"
        fix = Fix(advice, deployment.restart({"secure-mode": "strict"}))
    elif len(plain) < len(order):
        directory = _ca_directory(cluster) or _CERTIFICATES
        advice = (
            f"Copy its certificate to the host of {plain[0]}. {deployment.restart_advice} with TLS"
        )
        fix = Fix(advice, deployment.enable_tls(directory))
    else:
        advice = (
            f"Enable TLS (see 'help security'). {deployment.restart_advice} with new certificates"
        )
        create = _new_certificates(cluster, _CERTIFICATES)
        fix = Fix(advice, f"{create} && {deployment.enable_tls(_CERTIFICATES)}")
    return [Finding(Result.WARN, message, members, fix)]


def check_certificates(cluster: Cluster) -> list[Finding]:
    """Warn about node and CA certificates that expire soon, and fail in their last week."""
    certificates = {
        i: each["certificate"] for i, each in cluster.documents.items() if each["certificate"]
    }
    if not certificates:
        return passed("no member has a certificate")
    problems = []
    for member_id, certificate in certificates.items():
        if (days := certificate["days_left"]) > WARNING_DAYS:
            continue
        time = format_duration(abs(days) * _DAY_SECONDS)
        message = (
            f"the {'CA ' if certificate['is_ca'] else ''}certificate of {member_id} in "
            f"{certificate['file']} {f'expires in {time}' if days > 0 else f'expired {time} ago'}"
        )
        if certificate["is_ca"]:
            advice = (
                "Rotate the CA (see 'help reference-security'). If it is from 'secure new', run"
            )
            action = "rotate"
        else:
            renewal = deployment_of(cluster, member_id).renewal_advice(certificate["file"])
            advice = f"{renewal}, which needs no restart. If it is from 'secure new', run"
            action = "renew"
        directory = _ca_directory(cluster) or _CERTIFICATES
        command = deployment_of(cluster).subcommand("secure", action, directory)
        result = Result.WARN if days > FAILURE_DAYS else Result.FAIL
        problems.append(Finding(result, message, [member_id], Fix(advice, command)))
    days = min(certificate["days_left"] for certificate in certificates.values())
    return problems or passed(f"the first one expires in {days:.0f} days")


def check_tokens(cluster: Cluster) -> list[Finding]:
    """Warn about tokens that anybody may have created, and about those near their expiry."""
    reports = (each["tokens"] for each in (cluster.local, *cluster.documents.values()))
    if (tokens := next(filter(None, reports), None)) is None:
        return passed("clients need no tokens")
    problems = [
        *(_untrusted_token(cluster, token) for token in tokens["untrusted"]["first"]),
        *(_expiring_token(cluster, token) for token in tokens["expiring"]["first"]),
    ]
    if more := sum(each["count"] - len(each["first"]) for each in tokens.values()):
        fix = Fix(
            "To see all tokens, run", deployment_of(cluster).subcommand("token", "list", "--json")
        )
        problems.append(Finding(Result.WARN, f"further tokens have such problems: {more}", (), fix))
    return problems or passed("none expires soon, or is known to date from an open cluster")


def _untrusted_token(cluster: Cluster, token: dict[str, Any]) -> Finding:
    created = "was created" if token["origin"] else "may have been created"
    message = f"{_token_name(token)} {created} while anybody could create tokens"
    advice = "If it is yours, give its clients a new one first. To revoke it, run"
    command = deployment_of(cluster).subcommand("token", "revoke", token["id"])
    return Finding(Result.WARN, message, (), Fix(advice, command))


def _expiring_token(cluster: Cluster, token: dict[str, Any]) -> Finding:
    seconds = token["expires"] - cluster.local["responded_at"]
    time = format_duration(abs(seconds))
    message = (
        f"{_token_name(token)} {f'expires in {time}' if seconds > 0 else f'expired {time} ago'}"
    )
    ttl = format_exact_duration(1000 * (token["expires"] - token["created"]))
    label = [f"--label={token['label']}"] if token["label"] else []
    advice = (
        f"Give its clients a new one, and then run 'token revoke {token['id']}'. To create one, run"
    )
    command = deployment_of(cluster).subcommand(
        "token", "new", token["user"], f"--ttl={ttl}", *label
    )
    return Finding(Result.WARN, message, (), Fix(advice, command))


def _token_name(token: dict[str, Any]) -> str:
    label = f" ({token['label']})" if token["label"] else ""
    return f"the token {token['id']}{label} of the user {token['user']}"


def _ca_directory(cluster: Cluster) -> str | None:
    """Return the directory of ``secure new``, if a member's certificate is still in it."""
    certificates = filter(None, (each["certificate"] for each in cluster.documents.values()))
    return next(filter(None, (each["ca_directory"] for each in certificates)), None)


def _new_certificates(cluster: Cluster, directory: str) -> str:
    words = ["secure", "new", directory]
    for member_id, member in sorted(cluster.members.items()):
        addresses = filter(None, (member["address"], member["http_address"]))
        hosts = dict.fromkeys(split_address(address)[0] for address in addresses)
        words += ["--node", f"{member_id}={','.join(hosts)}"]
    return deployment_of(cluster).subcommand(*words)
