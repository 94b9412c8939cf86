# shellcheck shell=bash
# The cache that CI keeps between runs: compiled dependencies in `target`, and the downloads of the tests beside it.

# CI needs about 3 GiB. The rest is room for the other tiers, and for dependencies that are no longer used.
cache_kib_max=$((12 * 1024 * 1024))

use_ci_cache() {
    local cache=${XDG_CACHE_HOME:-$HOME/.cache}/towpath
    export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cache/target}
    # CI compiles the workspace from scratch, so incremental data is not worth its time and space.
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
    say "cache in $cache"
    # A second run would replace the binaries that this run is testing. The lock ends with this shell: `cat` exits when the
    # pipe closes, and Bash does not pass the pipes of a coprocess on to other commands.
    mkdir -p "$cache" || fail "create $cache" || return
    coproc lock_holder { flock "$cache.lock" sh -c 'echo locked && exec cat'; }
    read -r -u "${lock_holder[0]}" || fail "lock $cache" || return
    remove_workspace_artifacts || fail "remove the artifacts of the previous run" || return
    if [ "$(du -sk "$cache" | cut -f 1)" -gt "$cache_kib_max" ]; then
        echo "The cache exceeds $((cache_kib_max >> 20)) GiB and is rebuilt from scratch."
        rm -rf "$cache"
    fi
}

# Cargo compares modification times, so it could take an artifact of another clone for fresh, and with it that clone's
# sources and `CARGO_MANIFEST_DIR`. Only dependencies are reused: their version and checksum identify them.
remove_workspace_artifacts() {
    local members
    members=$(cargo tree --quiet --locked --workspace --depth 0 --prefix none | awk 'NF { print "--package=" $1 }') || return
    xargs cargo clean --quiet <<<"$members"
}
