# shellcheck shell=bash disable=SC2154
# The tools that the build and the tests need. CI installs the missing ones; elsewhere, their tests are skipped.

# The Debian package of each tool. Go has none: Debian's is older than the Go client requires.
declare -A package_of=(
    [cc]=build-essential [c++]=build-essential [make]=build-essential [pkg-config]=pkg-config [libssl-dev]=libssl-dev
    [curl]=curl [git]=git [ip]=iproute2 [java]=default-jdk-headless [javac]=default-jdk-headless [kcat]=kcat [mvn]=maven
    [promtool]=prometheus [python3]=python3 [python3-venv]=python3-venv [unshare]=util-linux
    [Burrow]=burrow [chromium]=chromium [nft]=nftables [node]=nodejs [npm]=npm [openssl]=openssl [pgrep]=procps [prlimit]=util-linux [redis-server]=redis-server
    [ceph-mon]=ceph-mon [ceph-osd]=ceph-osd [radosgw]=radosgw
    [kadmin.local]=krb5-admin-server [kinit]=krb5-user
    [libclang-dev]=libclang-dev [libcurl4-openssl-dev]=libcurl4-openssl-dev [libkrb5-dev]=libkrb5-dev
    [libsasl2-dev]=libsasl2-dev [libsasl2-modules-gssapi-mit]=libsasl2-modules-gssapi-mit
)
build_tools=(cc c++ make pkg-config libssl-dev)
jvm_tools=(java javac mvn)
test_tools=()
[ "$tier" = fast ] || test_tools+=(clippy rustfmt "${jvm_tools[@]}" curl git ip kcat node npm promtool python3 python3-venv unshare)
! includes_full || test_tools+=(Burrow ceph-mon ceph-osd chromium go kadmin.local kinit nft openssl pgrep prlimit radosgw redis-server)
# What the optional cargo features need. Only --all builds them.
feature_tools=(libclang-dev libcurl4-openssl-dev libkrb5-dev libsasl2-dev libsasl2-modules-gssapi-mit)
[ "$tier" != all ] || test_tools+=("${feature_tools[@]}")

has() {
    case $1 in
    libssl-dev) pkg-config --exists openssl ;;
    lib*) dpkg --status "$1" ;;
    kadmin.local | nft) PATH=$PATH:/usr/sbin command -v "$1" ;;
    python3-venv) python3 -c 'import ensurepip, venv' ;;
    rustfmt) cargo fmt --version ;;
    clippy) cargo clippy --version ;;
    *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

# missing TOOL...: prints the tools that are not installed, one per line.
missing() {
    local tool
    for tool; do has "$tool" || echo "$tool"; done
}

# skip_reason TOOL...: prints why a test that needs these tools is skipped, or nothing.
skip_reason() { missing "$@" | paste -sd , | sed -E 's/,/, /g; s/^./needs &/'; }

missing_packages() {
    local tool
    for tool in $(missing "${build_tools[@]}" "${test_tools[@]}"); do
        [ -z "${package_of[$tool]:-}" ] || echo "${package_of[$tool]}"
    done | sort -u | paste -sd ' '
}

print_install_command() {
    local packages components
    packages=$(missing_packages) components=$(missing rustfmt clippy | paste -sd ' ')
    [ -z "$packages" ] || echo "fix: sudo apt-get install $packages"
    [[ $tier = fast || -z $components ]] || echo "fix: rustup component add $components"
    ! includes_full || has micromamba || echo "fix: install micromamba, which provides Java 8 and MinIO"
    ! includes_full || has go || echo "fix: install Go from https://go.dev/dl"
}

install_missing() {
    local packages
    read -ra packages < <(missing_packages)
    if [ ${#packages[@]} -gt 0 ] && [ "$(id -u)" = 0 ] && has apt-get; then
        say "install ${packages[*]}"
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
    fi
    [[ $tier = fast || -z $(missing rustfmt clippy) ]] || rustup component add rustfmt clippy
}

# Fails if the run cannot start: the build lacks a tool, or CI lacks any tool of the tier.
check_tools() {
    local required=("${build_tools[@]}") reason
    has cargo || fail "tools (needs Rust); fix: install it from https://rustup.rs" || return
    if [ -n "${CI:-}" ]; then
        install_missing
        required+=("${test_tools[@]}")
    fi
    reason=$(skip_reason "${required[@]}")
    [ -n "$reason" ] || return 0
    print_install_command
    fail "tools ($reason)"
}

# step_needing TOOL... -- NAME COMMAND...: a step that is skipped without these tools.
step_needing() {
    local tools=() reason
    while [ "$1" != -- ]; do tools+=("$1") && shift; done
    reason=$(skip_reason "${tools[@]}")
    if [ -n "$reason" ]; then skip "$2" "$reason"; else step "${@:2}"; fi
}
