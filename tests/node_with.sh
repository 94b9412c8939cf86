# shellcheck shell=bash
# npm packages for scripts of the tests: sourced by them.

# node_with PACKAGE...: the node_modules folder with these packages, installed once.
node_with() {
    local cache=${TOWPATH_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/towpath} folder
    folder=$cache/npm/$(printf '%s\n' "$@" | sha256sum | cut -c -16)
    if [ ! -d "$folder" ]; then
        rm -rf "$folder.unfinished"
        mkdir -p "$folder.unfinished" &&
            npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$folder.unfinished" "$@" >&2 &&
            mv "$folder.unfinished" "$folder" || return
    fi
    echo "$folder/node_modules"
}
