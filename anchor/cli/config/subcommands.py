"""The table of subcommands: the syntax, options and description of each."""

from __future__ import annotations

from dataclasses import dataclass

from anchor.cli.config import diagnostic_options
from anchor.cli.config.options import (
    ARCHIVE_OPTIONS,
    AT_OPTION,
    CRON_OPTIONS,
    DIFF_OPTIONS,
    GRANT_OPTIONS,
    LOCK_LIMIT_OPTION,
    LOCK_TTL_OPTION,
    LOCK_WAIT_OPTION,
    LOG_OPTIONS,
    MESSAGE_OPTION,
    PREFIX_OPTION,
    REVERT_OPTIONS,
    REVISION_OPTION,
    SINCE_OPTION,
    TTL_OPTION,
    UNDO_OPTIONS,
    VALUE_OPTION,
    WAIT_OPTION,
    Option,
)


@dataclass(frozen=True, slots=True)
class Subcommand:
    """A subcommand's syntax and help text; ``operands`` is the minimum and maximum count."""

    synopsis: str
    operands: tuple[int, int]
    summary: str
    details: str = ""
    switches: tuple[str, ...] = ()
    options: tuple[Option, ...] = ()


# Each is the function ``run`` of its module in anchor.cli.diagnostics, and takes --json.
DIAGNOSTICS = {
    "du": Subcommand(
        "du [PREFIX]", (0, 1), "show which prefixes and keys use the space",
        "Prints the keys and bytes of each sub-prefix, largest first, then the largest keys, and "
        "what the history, the Raft log and snapshots take on the node. It counts only the keys "
        "that you may read. The default --timeout is 60s (see 'help diagnostics').",
        options=diagnostic_options.DU_OPTIONS,
    ),
    "top": Subcommand(
        "top [PREFIX]", (0, 1), "show the busiest keys, prefixes and clients",
        "Ranks them across all members, and lists the watchers that are behind. On a terminal it "
        "shows the last 10 seconds and refreshes until you press q; otherwise it prints the last "
        "minute. PREFIX narrows the keys, prefixes and watchers (see 'help diagnostics').",
        options=diagnostic_options.TOP_OPTIONS,
    ),
    "slow": Subcommand(
        "slow", (0, 0), "show recent slow requests and their stages",
        "Lists the last requests of all members that took longer than the nodes' "
        "--slow-threshold, with the time split into queueing, replication, disk, apply and "
        "sending (see 'help diagnostics').",
        options=diagnostic_options.SLOW_OPTIONS,
    ),
    "doctor": Subcommand(
        "doctor", (0, 0), "check the cluster and suggest fixes",
        "Checks the quorum, lag, disks, network, clocks, settings, versions, TLS and backups of "
        "all members, and prints a command for each warning or failure. It changes nothing and "
        "needs no leader. Exits with 1 if a check fails or no node responds. The bundle is a "
        ".tar.gz file with the findings and each member's status, settings, metrics and events. "
        "The default --timeout is 20s (see 'help diagnostics').",
        options=diagnostic_options.DOCTOR_OPTIONS,
    ),
    "bench": Subcommand(
        "bench", (0, 0), "run a short load test",
        "Writes and then reads keys below a new, random prefix, and prints the throughput, "
        "percentiles and a latency histogram of each. The keys are deleted afterwards, also if "
        "bench is killed. The writes stay in the history, so their number is limited. Exits with 1 "
        "if a request failed (see 'help diagnostics').",
        ("--dry-run",), diagnostic_options.BENCH_OPTIONS,
    ),
}  # fmt: skip

SUBCOMMANDS = {
    "get": Subcommand(
        "get KEY", (1, 1), "print a key's value, or those of a prefix",
        "Writes the value to standard output unchanged; on a terminal, control characters are "
        "escaped and a newline is added. "
        "--prefix prints all keys with the prefix and their values, at one revision and one per "
        "line: as text on a terminal, otherwise as JSON in the format of export.",
        ("--prefix",), (AT_OPTION, REVISION_OPTION),
    ),
    "put": Subcommand(
        "put KEY [VALUE]", (1, 2), "set a key's value",
        "Without VALUE, or with '-', the value is read from standard input.",
        options=(TTL_OPTION, MESSAGE_OPTION),
    ),
    "edit": Subcommand(
        "edit KEY", (1, 1), "edit a key's value in $VISUAL or $EDITOR",
        "Creates the key if it does not exist, and keeps its TTL or lease. If another client "
        "changes the value meanwhile, nothing is saved and the exit code is 4. Text that cannot be "
        "saved is kept in a file, which the error names. Unless the value ended with a newline, "
        "one final newline is removed, because most editors add it.",
        options=(MESSAGE_OPTION,),
    ),
    "del": Subcommand(
        "del KEY", (1, 1), "delete a key, or all keys with a prefix",
        "Deleting a missing key is not an error. --prefix deletes without confirmation and prints "
        "the number of deleted keys and the revision, which undo accepts. The prefix app also "
        "matches apple/x, so preview the keys with --dry-run.",
        ("--prefix", "--dry-run"), (MESSAGE_OPTION,),
    ),
    "ls": Subcommand(
        "ls [PREFIX]", (0, 1), "list all keys, or the keys with a prefix",
        "Prints one key per line, in byte order. Keys written during the listing may be missing.",
        options=(AT_OPTION, REVISION_OPTION),
    ),
    "log": Subcommand(
        "log [PREFIX]", (0, 1), "show who changed which keys, and when",
        "Prints one line per change, oldest first: revision, local time, author, operation, key "
        "and message. With --json, each line is an object with revision, time, author, type and "
        "key.",
        ("--exact", "--values"), (*LOG_OPTIONS, *ARCHIVE_OPTIONS),
    ),
    "diff": Subcommand(
        "diff [PREFIX] --from POINT", (0, 1), "compare keys at two points in history",
        "Prints each key that was added, changed or removed, with a line diff of its value. With "
        "--json, each line is an object with type, key, old and new. The exit code is 0 "
        "whether or not keys differ.",
        ("--exact",), DIFF_OPTIONS,
    ),
    # The operands of undo may be the words that del printed.
    "undo": Subcommand(
        "undo REVISION|FIRST-LAST", (1, 10), "take back a change",
        "Shows a preview, asks, and writes the earlier values as a new change. If one of the keys "
        "was changed again since, undo names it, changes nothing and exits with 4. Keys with a TTL "
        "or lease are skipped. Up to 128 keys and 3 MiB are written atomically; after an "
        "interruption of a larger undo, run it again (see 'help undo').",
        ("--dry-run", "--yes"), UNDO_OPTIONS,
    ),
    "revert": Subcommand(
        "revert PREFIX --to POINT", (0, 1), "return a prefix to an earlier state",
        "Shows a preview, asks, restores the keys that were changed or deleted since POINT, and "
        "deletes those that were created. If the prefix changes after the preview, revert changes "
        "nothing and exits with 4. Keys with a TTL or lease are skipped. Up to 128 keys and 3 MiB "
        "are written atomically; after an interruption of a larger revert, run it again (see "
        "'help undo').",
        ("--all", "--dry-run", "--yes"), (*REVERT_OPTIONS, *ARCHIVE_OPTIONS),
    ),
    "watch": Subcommand(
        "watch KEY [-- COMMAND...]", (1, 1), "print changes, or run a command",
        "Prints one line per change: text on a terminal, otherwise JSON. While nothing changes, "
        'JSON output has a progress line {"revision": N} every few seconds, which means that all '
        "changes up to N were printed; --since N resumes from there. With COMMAND, watch prints "
        "nothing and runs the command at the start and after changes. Runs never overlap: changes "
        "during a run trigger one more run. ANCHOR_WATCH_CHANGED lists the changed keys, one per "
        "line, and is empty if any key may have changed. ANCHOR_WATCH_REVISION is the revision of "
        "those changes. watch reconnects after failures and runs until it is stopped.",
        ("--prefix",), (SINCE_OPTION,),
    ),
    "lock": Subcommand(
        "lock NAME -- COMMAND...", (1, 1), "run a command while holding a lock",
        "Waiters acquire the lock in arrival order. ANCHOR_LOCK_TOKEN gives the command a fencing "
        "token, which increases with each new holder; systems that the command writes to should "
        "reject lower tokens (see 'help locks'). If the lock is lost, the command is terminated "
        "before another client can acquire it. Exits with the command's exit code, or with 6 if "
        "--wait expires. With --limit N, the lock is a semaphore: up to N commands run at once, "
        "and their tokens only give their order of arrival.",
        options=(LOCK_LIMIT_OPTION, LOCK_WAIT_OPTION, LOCK_TTL_OPTION, VALUE_OPTION),
    ),
    "elect": Subcommand(
        "elect NAME -- COMMAND...", (1, 1), "run a command while elected",
        "One of the candidates that campaign for NAME is elected and runs its command. If it loses "
        "leadership, the command is terminated as with lock, and restarted when it is elected "
        "again. Exits when the command exits on its own.",
        options=(LOCK_WAIT_OPTION, LOCK_TTL_OPTION, VALUE_OPTION),
    ),
    "cron": Subcommand(
        "cron NAME SCHEDULE -- COMMAND...", (2, 2), "run a command on a schedule",
        "Start it on several hosts: each scheduled time goes to at most one of the processes that "
        "use NAME. SCHEDULE is a cron expression in quotes, for example '*/5 * * * *', "
        "@daily, or an interval such as '@every 90s'. ANCHOR_TICK_TIME gives the command its "
        "scheduled time. A failed run is reported and not repeated. Of the times that were "
        "missed, only the latest runs, within --grace. cron waits out outages and runs until it "
        "is stopped (see 'help scheduling').",
        options=CRON_OPTIONS,
    ),
    "txn": Subcommand(
        "txn [FILE]", (0, 1), "run an atomic, conditional transaction",
        'Reads {"if": [...], "then": [...], "else": [...]} from FILE or standard input, for '
        'example {"if": [{"key": "a", "version": 0}], "then": [{"put": "a", "value": "1"}]}. '
        "Prints the result as JSON. Exits with 4 if the conditions were not met.",
        options=(MESSAGE_OPTION,),
    ),
    "import": Subcommand(
        "import FILE", (1, 1), "write many keys from a file",
        'FILE has one JSON object per line, {"key": ..., "value": ...} or {"delete": ...}; \'-\' '
        "reads standard input. Also accepts Consul exports, etcd snapshots and exports, .env "
        "files, and CSV files with the columns key and value (see 'help importing'). The whole "
        "file is checked first, and nothing is written if it is invalid or incomplete. If the "
        "cluster fails during the import, it reports how many lines were applied.",
        ("--allow-empty-values",), (MESSAGE_OPTION,),
    ),
    "export": Subcommand(
        "export [FILE]", (0, 1), "write keys and values as JSON lines",
        "Exports a consistent snapshot while the cluster keeps serving, in the format that import "
        "reads. Without FILE, or with '-', writes to standard output. FILE appears only when it "
        "is complete. Expiring keys are omitted.",
        options=(PREFIX_OPTION, AT_OPTION, REVISION_OPTION, *ARCHIVE_OPTIONS),
    ),
    "status": Subcommand(
        "status", (0, 0), "show the status of each endpoint",
        "Prints one row per endpoint. Exits with 7 if an endpoint is unreachable, or with 5 if no "
        "endpoint knows a leader.",
    ),
    "ready": Subcommand(
        "ready [--wait TIME]", (0, 0), "check that nodes are ready to serve",
        "Succeeds only if all endpoints are ready. With --wait, retries for up to TIME, which "
        "suits scripts that start nodes.",
        options=(WAIT_OPTION,),
    ),
    **DIAGNOSTICS,
    "members": Subcommand(
        "members", (0, 0), "list the members as the leader sees them",
        "If there is no leader, prints one node's last known list and exits with 5.",
    ),
    "member add": Subcommand(
        "member add ID ADDR", (2, 2), "add a node to the cluster",
        "The node must already run with --id ID at the peer address ADDR (HOST:PORT). Returns once "
        "it has caught up and is a voter. With --learner it replicates all data but does not vote. "
        "Safe to retry.",
        ("--learner",),
    ),
    "member remove": Subcommand(
        "member remove ID", (1, 1), "remove a member from the cluster",
        "Fails if too few of the remaining voters are reachable. Removing a node that is no "
        "longer a member is not an error.",
    ),
    "member promote": Subcommand(
        "member promote ID", (1, 1), "promote a learner to voter",
        "Returns once the learner has caught up and is a voter. Exits with 3 if there is no such "
        "member.",
    ),
    "leader": Subcommand("leader", (0, 0), "print the current leader"),
    "leader transfer": Subcommand(
        "leader transfer [ID]", (0, 1), "transfer leadership to another node",
        "Without ID, picks the voter with the most up-to-date log. Returns once that node is the "
        "leader.",
    ),
    "witness status": Subcommand(
        "witness status", (0, 0), "show each member's view of the witness",
        "Needs no leader. Exits with 1 if a member is down, the witness fails or is too slow, or "
        "the cluster is degraded, and with 3 if there is no witness (see 'help witness').",
    ),
    "witness set": Subcommand(
        "witness set LOCATION", (1, 1), "add or replace the witness",
        "LOCATION is the absolute path of a directory that all nodes share, s3://BUCKET/KEY, or "
        "https://HOST:PORT/KEY in another cluster. Every voter must be up, and tests the storage "
        "with its own credentials. Safe to retry.",
        ("--force",),
    ),
    "witness reset": Subcommand(
        "witness reset", (0, 0), "give the witness a new record",
        "Use it when the record is missing, damaged, rolled back or another cluster's. Every voter "
        "must be up. Safe to retry.",
        ("--force",),
    ),
    "witness remove": Subcommand(
        "witness remove", (0, 0), "remove the witness",
        "Fails unless a majority of the voters is up. Deletes the record, and cancels a pending "
        "witness. Afterwards the nodes ignore --witness. Safe to retry.",
    ),
    "backup confirm": Subcommand(
        "backup confirm", (0, 0), "accept an emptied or replaced backup location",
        "A node warns when its --backup-to location no longer has the earlier backups, and pauses "
        "its backups if that looks like a missing mount. This ends both, on all running members.",
    ),
    "token new": Subcommand(
        "token new NAME", (1, 1), "create an authentication token for a user",
        "Prints only the token, which cannot be retrieved later. A new user is created with the "
        "given permissions. An existing user gets an additional token with its current "
        "permissions.",
        ("--state", "--compact", "--admin"), GRANT_OPTIONS,
    ),
    "token list": Subcommand("token list", (0, 0), "list tokens with their user and creation time"),
    "token revoke": Subcommand(
        "token revoke ID", (1, 1), "revoke a token immediately on all nodes",
        "ID is shown by 'token list'. The last administrator token cannot be revoked.",
    ),
    "user list": Subcommand("user list", (0, 0), "list users and their permissions"),
    "user show": Subcommand("user show NAME", (1, 1), "print a user's permissions, one per line"),
    "user grant": Subcommand(
        "user grant NAME", (1, 1), "grant permissions to a user",
        "Creates the user if necessary, for example one that authenticates with a certificate.",
        ("--state", "--compact", "--admin"), GRANT_OPTIONS,
    ),
    "user revoke": Subcommand(
        "user revoke NAME", (1, 1), "revoke permissions from a user",
        "Specify each permission as it was granted, or as 'user show' prints it. Watches that "
        "depend on it are canceled immediately.",
        ("--state", "--compact", "--admin"), GRANT_OPTIONS,
    ),
    "user remove": Subcommand(
        "user remove NAME", (1, 1), "delete a user and its tokens",
    ),
}  # fmt: skip

DASHBOARD = Subcommand(
    "dashboard", (0, 0), "monitor a cluster in this terminal",
    "Discovers the other members through the first endpoint that responds. F5 lists the keyboard "
    "shortcuts and q quits. To start nodes together with the dashboard, add --tui to a node's "
    "options or to --cluster N.",
)  # fmt: skip

# Subcommands that work on local files, with or without a running cluster.
OFFLINE_SUBCOMMANDS = {
    "snapshot": Subcommand("snapshot save|info|restore", (2, 2), "back up and restore all data"),
    "recover": Subcommand("recover --dir PATH", (0, 0), "recover after permanent loss of quorum"),
    "secure": Subcommand("secure new|add|renew|admin", (2, 2), "manage TLS certificates"),
    "install": Subcommand("install --id NAME", (0, 0), "install a node as a systemd service"),
    "uninstall": Subcommand("uninstall", (0, 0), "remove the service and keep its data"),
    "completion": Subcommand("completion bash|zsh|fish", (1, 1), "print a shell completion script"),
}  # fmt: skip
SHELLS = ("bash", "zsh", "fish")

WITH_JSON = ("log", "diff", *DIAGNOSTICS, "witness status", "status", "members", "leader")
JSON_SUBCOMMANDS = f"{', '.join(WITH_JSON[:-1])} and {WITH_JSON[-1]}"
WITH_CONSISTENCY = {"bench", "get", "ls", "log", "diff", "export", "du"}
