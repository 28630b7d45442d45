# Sourced by .ci/run when root starts it: runs the README's two commands as a new user does, in a
# fresh clone in a home directory, on a machine that has Python 3.15 and no 3.14.
# shellcheck shell=bash

readonly USERS_PYTHON=3.15 NEW_HOME=/home/user
readonly NEW_CLONE="$NEW_HOME/my projects/anchor"
readonly SYSTEM_PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin

users_python() { # prints the path of the machine's own, or of one from conda-forge
    local prefix=$workspace/python$USERS_PYTHON
    PATH=$prefix/bin:$SYSTEM_PATH type -P "python$USERS_PYTHON" && return
    micromamba create --yes --quiet --root-prefix "$workspace/micromamba" --prefix "$prefix" \
        --channel conda-forge "python=$USERS_PYTHON" >&2
    echo "$prefix/bin/python$USERS_PYTHON"
}

prepare_new_user() { # fills $workspace/new-user, which becomes /home
    local root=$workspace/new-user python
    python=$(users_python)
    rm -rf "$root"
    mkdir -p "$root/${NEW_CLONE#/home/}"
    copy_checkout "$root/${NEW_CLONE#/home/}"
    link_programs "$root/bin"
    ln --symbolic "$python" "$root/bin/python3"
    chown -R nobody: "$root/${NEW_HOME#/home/}"
}

enter_new_machine() { # changes the mounts, so it needs a namespace of its own
    local program
    mount --bind "$workspace/new-user" /home
    for program in $(PATH=$SYSTEM_PATH type -aP "python$(<.python-version)"); do
        mount --bind /dev/null "$program"
    done
    [ -z "${is_offline:-}" ] || ip link set lo up
    cd "$NEW_CLONE" || return
    user_environment+=("HOME=$NEW_HOME" PATH=/home/bin)
}

as_new_user() { # as_new_user [NAME=VALUE]... COMMAND...
    local state
    state=$(declare -p workspace user_environment NEW_HOME NEW_CLONE SYSTEM_PATH && declare -f)
    unshare --mount ${is_offline:+--net} bash -euc "$state; enter_new_machine; as_user \"\$@\"" - "$@"
}

try_cluster() { # try_cluster COMMAND: starts it, uses it as the README does, and presses Ctrl-C
    local cluster
    exec 3< <(echo "$BASHPID" && exec bash -euc "exec $1" 2>&1)
    read -r cluster <&3
    # shellcheck disable=SC2064 # the variable is local
    trap "kill $cluster" EXIT
    timeout 5m sed -u '/nodes are ready/q' <&3
    ./anchor.pyz put hello world
    [ "$(curl -s http://localhost:8002/kv/hello)" = world ]
    trap - EXIT
    kill -INT "$cluster"
    cat <&3
    wait "$cluster"
}

run_start() { # the cluster gets a network of its own, because its ports are fixed
    local command
    command=$(readme_command start) &&
        as_new_user bash -euc "${command% && *}" &&
        is_offline=1 as_new_user bash -euc "$(declare -f try_cluster); try_cluster '${command##* && }'"
}
