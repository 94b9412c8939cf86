# shellcheck shell=bash
# Python environments for scripts of the tests: sourced by them, in the repository's folder.

# The modules that all Python tests share.
PYTHONPATH=$(realpath "$(dirname "${BASH_SOURCE[0]}")/python")
export PYTHONPATH

# python_with PACKAGE...: the folder of programs of a Python environment with these packages, made once.
python_with() {
    local cache=${TOWPATH_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/towpath} folder
    folder=$cache/python/$(printf '%s\n' "$@" | sha256sum | cut -c -16)
    mkdir -p "${folder%/*}" || return
    # Concurrent tests may need the same environment.
    (
        flock 9
        [ ! -d "$folder" ] || exit 0
        rm -rf "$folder.unfinished"
        python3 -m venv "$folder.unfinished" &&
            "$folder.unfinished/bin/python" -m pip install -q --disable-pip-version-check "$@" &&
            mv "$folder.unfinished" "$folder"
    ) 9>"$folder.lock" || return
    echo "$folder/bin"
}
