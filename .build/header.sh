#!/bin/sh
# The start of a standalone anchor.pyz. This script copies the interpreter from the zip archive that
# follows it to the cache, and runs the archive with it. launcher.py takes care of all else, and
# describes the cache directories. The script needs only coreutils or BusyBox, without tar or gzip.
#
# standalone.py fills in the values between @ signs.
# shellcheck disable=SC2086,SC3067 # lists are split at spaces, and every shell of Linux has `test -O`

# Prints the directory of an intact interpreter. The subshell keeps its variables from anchor.
find_runtime() {
    PATH=/usr/bin:/bin:$PATH skipped='' boot=''
    [ -f "$0" ] || fail 'start the file by its path, such as ./anchor.pyz'
    [ ! -r /proc/sys/kernel/random/boot_id ] || read -r boot </proc/sys/kernel/random/boot_id
    case $SHIV_ROOT in
    '' | /*) try "$SHIV_ROOT" ;;
    \~ | \~/*) try "$HOME" "${SHIV_ROOT#?}" ;;
    *) try "$PWD" "/$SHIV_ROOT" ;;
    esac
    try "${XDG_CACHE_HOME%%:*}" /anchor
    try "${HOME%%:*}" /.cache/anchor
    try "${CACHE_DIRECTORY%%:*}"
    user=$(id -u)
    for directory in "${TMPDIR%%:*}" /tmp /var/tmp; do
        try "$directory" "/anchor-$user"
    done
    case $skipped in *space*) advice='free some space, or ' ;; *) advice='' ;; esac
    fail "found no directory to unpack to and run from: ${skipped#, }; ${advice}set SHIV_ROOT to one"
}

# Ends the search if the directory $1$2 is usable. An empty or relative $1 is ignored.
try() {
    case $1 in /*) root=$1$2 runtime=$1$2/@RUNTIME@ ;; *) return ;; esac
    if prepare; then
        printf %s "$runtime"
        exit
    fi
    skipped="$skipped, $root (${reason##*: })"
}

# Makes $runtime usable, or sets $reason. The files are verified if they have changed, and after a
# boot, because a power failure may leave them empty.
prepare() {
    # shellcheck disable=SC2174 # only the last directory is private
    [ -d "$root" ] || reason=$(mkdir -p -m 700 "$root" 2>&1) || return
    inspect
    [ -n "$owner" ] || check_host
    [ "$file_bytes" -ge @FILE_BYTES@ ] || fail 'the file is incomplete; copy it again'
    reason='belongs to another user'
    [ -O "$root" ] || [ "$owner" = 0 ] || return
    reason='others can write to it'
    case $mode in '' | *[2367] | *[2367]?) return 1 ;; esac
    if [ -x "$runtime/python3" ] && [ -r "$runtime/.verified" ]; then
        read -r verified <"$runtime/.verified"
        [ "$verified" != "$stamp" ] || return 0
        [ -w "$root" ] || return 0 # a read-only copy, as in a container image
    fi
    check_host
    reason=$(unpack 2>&1)
}

# Sets $file_bytes, the root's $owner and $mode, and a $stamp that changes with the interpreter.
inspect() {
    # shellcheck disable=SC2046 # each file gives 6 words
    set -- $(LC_ALL=C TZ=UTC0 exec stat -L -c '%u %a %s %z' -- "$0" "$root" "$runtime"/* 2>/dev/null)
    file_bytes=$3 owner=$7 mode=$8
    [ $# -lt 12 ] || shift 12
    stamp="$boot $*"
}

check_host() {
    needs='needs Linux @MACHINE@ with glibc @GLIBC@ or later'
    host=$(uname -sm)
    case $host in
    'Linux @MACHINE@') ;;
    Linux*) fail "$needs; this is $host; build_zipapp.py --arch builds it for x86_64 or aarch64" ;;
    *_NT-*) fail "$needs; this is Windows; run this command in WSL" ;;
    *) fail "$needs; this is $host; use another host, or the container image" ;;
    esac
    case $(LC_ALL=C @LOADER@ 2>&1) in
    *ld.so* | *'missing program name'*) ;; # glibc's usage, which Alpine's gcompat does not print
    *) fail "$needs; this host has musl or another C library; use another host, or the container image" ;;
    esac
    for tool in chmod head id mkdir mktemp mv rm sha256sum stat tail; do
        command -v $tool >/dev/null || fail "needs the program $tool, of coreutils or BusyBox"
    done
}

# Replaces the damaged files, or prints why it cannot. Each rename is atomic and gives the same
# content, so concurrent starts need no lock.
unpack() {
    umask 022
    partial=''
    trap 'rm -f "$partial"' EXIT
    trap 'exit 1' HUP INT TERM
    [ -d "$runtime" ] || check_space @UNPACKED_BYTES@ @UNPACKED_FILES@
    set -- @FILES@
    while [ $# -gt 0 ]; do
        { [ -x "$runtime/$1" ] && has_digest "$runtime/$1" $4; } || extract "$@"
        shift 4
    done
    "$runtime/python3" -V >/dev/null || exit
    inspect
    echo "$stamp" >"$runtime/.verified" || true # intact files are usable on a full disk too
}

extract() { # NAME POSITION SIZE DIGEST
    check_space $3 1
    partial=$(mktemp "$root/.partial.XXXXXX") && chmod 755 "$partial" || exit
    "$partial" 2>/dev/null || reject 'mounted noexec' # the file is still an empty script
    tail -c +$2 <"$0" 2>/dev/null | head -c $3 >"$partial" || exit
    has_digest "$partial" $4 || reject "${0##*/} is damaged, so copy it again"
    mkdir -p "$runtime" && mv -f "$partial" "$runtime/$1" || exit
}

has_digest() {
    [ "$(sha256sum <"$1")" = "$2  -" ]
}

# Filling the disk even for a moment could stop a node that has its data there.
check_space() { # BYTES FILES
    [ "$(id -u)" = 0 ] && free=%f || free=%a
    # shellcheck disable=SC2046 # the free blocks, their size, all blocks, and the free and all inodes
    set -- $1 $2 $(stat -f -c "$free %S %b %d %c" "$root")
    [ "${5:-0}" = 0 ] || [ $(($3 * $4)) -ge $1 ] || # some file systems report no size
        reject "needs $(($1 / 1000000 + 1)) MB of free space, and has $(($3 * $4 / 1000000)) MB"
    if [ $7 -gt 0 ] && [ $6 -ge 0 ] && [ $6 -lt $2 ]; then
        reject "needs space for $2 files, and has $6 free inodes"
    fi
}

reject() {
    printf ': %s' "$1"
    exit 1
}

fail() {
    printf '%s\n' "${0##*/}: $1" >&2
    exit 1
}

# A shell adds variables, and dash drops those with names such as `spring.profiles.active`. So
# anchor_runtime.py restores the original ones. One variable holds at most 128 KiB, and the final
# padding marks a complete copy.
save_environment() {
    _anchor_count=0
    _anchor_parts=$(PATH=/usr/bin:/bin:$PATH && exec base64 -w 65536 2>/dev/null) || return
    for _anchor_part in $_anchor_parts =; do
        export "_ANCHOR_ENVIRONMENT_$_anchor_count=$_anchor_part"
        _anchor_count=$((_anchor_count + 1))
    done
}

set +aefuC # bash takes these options from an exported SHELLOPTS
[ $$ != 1 ] || trap 'exit 143' TERM # PID 1 ignores signals for which it has no handler
_anchor_runtime=$(find_runtime) || exit
case $1 in
get | put | del | ls) ;; # these run no command, and scripts call them in loops
*) [ ! -r /proc/self/environ ] || save_environment </proc/self/environ ;;
esac
exec "$_anchor_runtime/python3" -I -S -X utf8 "$0" "$@"
exit
