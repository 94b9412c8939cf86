# shellcheck shell=bash
# Python environments for scripts of the tests: sourced by them, in the repository's folder.

# python_with PACKAGE...: the folder of programs of a Python environment with these packages, made once.
python_with() {
    local cache=${TOWPATH_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/towpath} folder
    folder=$cache/python/$(printf '%s\n' "$@" | sha256sum | cut -c -16)
    if [ ! -d "$folder" ]; then
        rm -rf "$folder.unfinished"
        mkdir -p "${folder%/*}" && python3 -m venv "$folder.unfinished" &&
            "$folder.unfinished/bin/python" -m pip install -q --disable-pip-version-check "$@" &&
            mv "$folder.unfinished" "$folder" || return
    fi
    echo "$folder/bin"
}
