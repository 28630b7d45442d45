#!/usr/bin/env bash
# Failover demo: starts three local nodes, writes a key, kills the leader with SIGKILL, and reads the
# key from a remaining node. It removes its nodes and data on exit.
#
#   examples/kill_the_leader.sh [PATH_OF_ANCHOR_PYZ [FIRST_PORT]]
#
# The nodes use three peer ports from FIRST_PORT (9101) and three HTTP ports from FIRST_PORT + 1000.
set -euo pipefail
set -m # one process group per node, so that a kill reaches the node's child processes too

anchor=$(realpath "${1:-./anchor.pyz}")
port=${2:-9101}
directory=$(mktemp -d)
endpoints=localhost:$((port + 1000)),localhost:$((port + 1001)),localhost:$((port + 1002))
declare -A process

cleanup() {
    for name in "${!process[@]}"; do
        kill "${process[$name]}" 2>/dev/null || true
    done
    wait
    rm -rf "$directory"
}
trap cleanup EXIT

peers=localhost:$port,localhost:$((port + 1)),localhost:$((port + 2))

start() { # start NAME PORT: the same command for the first start and for restarts
    "$anchor" --id "$1" --port "$2" --dir "$directory/$1" --bootstrap-expect 3 --peers "$peers" \
        2>>"$directory/$1.log" &
    process[$1]=$!
}

cli() { "$anchor" "$@" --endpoints "$endpoints" --timeout 20s; }

leader() { cli members | awk '$2 == "leader" { print $1 }'; }

echo "Starting three nodes below $directory."
start node1 "$port"
start node2 "$((port + 1))"
start node3 "$((port + 2))"

voters() { cli members 2>/dev/null | grep -c 'leader\|follower' || true; }

check_running() { # exit with the log of any node that has stopped
    local name
    for name in "${!process[@]}"; do
        if ! kill -0 "${process[$name]}" 2>/dev/null; then
            { echo "$name has exited. Its log:"; cat "$directory/$name.log"; } >&2
            exit 1
        fi
    done
}

until [ "$(voters)" = 3 ]; do check_running; sleep 0.2; done
cli put motto "lose a node, keep the data" >/dev/null
cli members

victim=$(leader)
echo "Killing the leader, $victim."
kill -9 -- "-${process[$victim]}"
wait "${process[$victim]}" 2>/dev/null || true

cli put answered-by "the remaining nodes" >/dev/null
echo "motto: $(cli get motto)"
echo "answered-by: $(cli get answered-by)"

echo "Starting $victim again."
start "$victim" "$((port + ${victim#node} - 1))"
until cli status >/dev/null 2>&1; do check_running; sleep 0.2; done
cli status
