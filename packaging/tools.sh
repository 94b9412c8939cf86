# shellcheck shell=bash
# The tools and base systems with which a release is built and checked.

# The cache of the tests is deleted when it exceeds its limit, so these gigabytes have a folder of their own.
release_cache=${XDG_CACHE_HOME:-$HOME/.cache}/towpath-release

die() {
    printf 'error: %s\nfix: %s\n' "$1" "$2" >&2
    exit 1
}

# need PROGRAM[:DEBIAN PACKAGE]...
need() {
    local tool packages=()
    for tool; do command -v "${tool%:*}" >/dev/null || packages+=("${tool#*:}"); done
    [ ${#packages[@]} = 0 ] || die "programs are missing" "apt-get install ${packages[*]}"
}

need_root() { [ "$(id -u)" = 0 ] || die "only root can create a private system" "run $0 as root"; }

# conda_with PACKAGE...: prints the folder of an environment with these packages of conda-forge, which is created once.
conda_with() {
    local folder
    folder=$release_cache/$(printf '%s\n' "$@" | sha256sum | cut -c -16)
    # An environment contains its own path, so it cannot be renamed when it is complete.
    if [ ! -e "$folder/.complete" ]; then
        command -v micromamba >/dev/null || die "$* cannot be installed" "install micromamba"
        rm -rf "$folder"
        micromamba create --quiet --yes --prefix "$folder" --override-channels --channel conda-forge "$@" >&2 &&
            touch "$folder/.complete" || return
    fi
    echo "$folder"
}

portable_toolchain() { conda_with gcc_impl_linux-64=13 gxx_impl_linux-64=13 sysroot_linux-64=2.28; }
helm_environment() { conda_with "kubernetes-helm=${HELM_VERSION:-4.2.0}"; }

# debian_with SUITE [OPTION OF MMDEBSTRAP]...: prints the path of a tar file with a clean Debian system. The file is reused
# for one day, so that a release has the current security updates.
debian_with() {
    local file
    file=$release_cache/$1-$(printf '%s\n' "$@" | sha256sum | cut -c -16).tar
    if [ -z "$(find "$file" -mtime -1 2>/dev/null)" ]; then
        mkdir -p "$release_cache" &&
            unshare --mount mmdebstrap --quiet --format=tar --dpkgopt=force-unsafe-io "${@:2}" "$1" "$file.unfinished" >&2 &&
            mv "$file.unfinished" "$file" || return
    fi
    echo "$file"
}

# offline COMMAND...: runs the command with only a loopback network. Its mounts and processes end with it.
offline() {
    unshare --net --pid --fork --kill-child --mount-proc bash -c 'ip link set lo up && "$@"; exit' bash "$@"
}
