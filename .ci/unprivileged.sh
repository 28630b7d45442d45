# Sourced by .ci/run when root starts it: lets `nobody` work as a user of a fresh Debian would.
# shellcheck shell=bash

install_packages() { # the packages from curl on are for the system tests
    command -v apt-get >/dev/null || return 0
    local package missing=()
    for package in python3 python3-venv git ca-certificates curl gcc libc6-dev jq openssl systemd \
        exfatprogs exfat-fuse xfsprogs iproute2; do
        [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] ||
            missing+=("$package")
    done
    # The tests find the Debian mirror in the package lists, which only root can fetch.
    if [ ${#missing[@]} -gt 0 ] || [ -z "$(apt-get indextargets)" ]; then
        apt-get -q update
    fi
    if [ ${#missing[@]} -gt 0 ]; then
        DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install "${missing[@]}"
    fi
}

copy_checkout() ( # copy_checkout DIRECTORY: the history and the working tree, without ignored files
    # The checkout may belong to another user. Root runs its scripts, so git may trust it too.
    export GIT_CONFIG_GLOBAL=$1.gitconfig
    git config --global safe.directory '*'
    git clone --quiet --no-local --no-checkout . "$1"
    git ls-files -z --cached --others --exclude-standard |
        tar --create --null --ignore-failed-read --files-from=- | tar --extract --directory="$1"
    git -C "$1" reset --quiet
)

# Environments and fetched programs contain absolute paths, so a copy that keeps them between runs
# needs a fixed place. They are discarded when a file that decides their contents has changed.
readonly CACHES=(.cache .mypy_cache)
readonly CACHE_INPUTS=(.build/*.{sha256,txt} .build/{conda_forge,cpython,environments}.py
    tests/support/programs/{conda,debian,golang,pypi}.py)

claim_workspace() { # claim_workspace DIRECTORY: locks it with descriptor 9, unless it is in use
    mkdir -p "$1" && exec 9>"$1/lock" && flock --nonblock 9
}

renew_checkout() { # renew_checkout WORKSPACE: replaces all of its copy but the caches
    local key name
    key=$(cat "${CACHE_INPUTS[@]}" | sha256sum)
    rm -rf "$1/new"
    copy_checkout "$1/new"
    for name in "${CACHES[@]}"; do
        if [ -d "$1/checkout/$name" ] && [ "$key" = "$(cat "$1/key")" ]; then
            echo "reusing $1/checkout/$name"
            mv --no-target-directory "$1/checkout/$name" "$1/new/$name"
        fi
    done
    rm -f "$1"/new/.cache/debian/*/apt.conf # a further package needs current lists
    rm -rf "$1/checkout"
    echo "$key" >"$1/key"
    mv "$1/new" "$1/checkout"
}

link_programs() { # link_programs DIRECTORY: /usr/bin without compilers and without Python
    mkdir "$1"
    find /usr/bin -mindepth 1 -maxdepth 1 -regextype posix-extended \
        ! -regex '.*[/-](cc|c\+\+|c89|c99|cpp|gcc|g\+\+|clang|clang\+\+|tcc)(-[^/]*)?' \
        ! -name 'python*' -exec ln --symbolic --target-directory="$1" {} +
}

pip_settings() { # prints root's pip configuration of indexes and proxies as NAME=VALUE lines
    local section keys='(extra-)?index-url|no-index|find-links|proxy|trusted-host|(client-)?cert'
    for section in global install; do # later lines win
        python3 -m pip config list 2>/dev/null |
            sed -nE "s/^$section\.($keys|timeout|retries)='(.*)'\$/\1=\4/p" |
            sed -E 's/\\n/ /g; h; s/=.*//; y/-/_/; s/.*/PIP_\U&/; G; s/\n[^=]*//' || true
    done
}

inherited_settings() { # prints what the user needs of root's environment as NAME=VALUE lines
    local name
    pip_settings
    for name in $(compgen -e); do
        case $name in
        PIP_CONFIG_FILE | PIP_CACHE_DIR | PIP_CONSTRAINT) ;; # these name root's own files
        CI | LANG | LC_* | TERM | TZ | PYTHONUNBUFFERED | PYTEST_ADDOPTS | CONDA_FORGE_URL | \
            PIP_* | *_proxy | *_PROXY | SSL_CERT_* | *_CA_BUNDLE)
            printf '%s=%s\n' "$name" "${!name//$'\n'/ }"
            ;;
        esac
    done
}

prepare_user() { # prepare_user WORKSPACE: fills the workspace, and enters the copy in it
    local name value
    install_packages
    renew_checkout "$1"
    rm -rf "${1:?}"/{bin,home}
    link_programs "$1/bin"
    mkdir -m 700 "$1/home"
    user_environment=("HOME=$1/home" "PATH=$1/bin" USER=nobody LOGNAME=nobody)
    while IFS='=' read -r name value; do
        case $name in
        PIP_CERT | PIP_CLIENT_CERT | SSL_CERT_FILE | *_CA_BUNDLE) # root's files may be out of reach
            if [ -f "$value" ]; then
                cp "$value" "$1/home/$name.pem"
                value=$1/home/$name.pem
            fi
            ;;
        esac
        user_environment+=("$name=$value")
    done < <(inherited_settings)
    chown -R nobody: "$1/checkout" "$1/home"
    chmod 755 "$1"
    cd "$1/checkout" || return
}

as_user() { # as_user [NAME=VALUE]... COMMAND...
    setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups \
        env --ignore-environment "${user_environment[@]}" "$@" 9>&-
}
