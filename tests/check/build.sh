# shellcheck shell=bash disable=SC2154
# Builds the programs and the test binaries.

artifacts=$scratch/artifacts simulation_artifacts=$scratch/artifacts
profile=dev features=() cli_features=()

# The fast tier and CI change no setting, so they reuse everything that `cargo run` has compiled.
choose_build() {
    includes_full || return 0
    if [ "$tier" = all ] && [ -z "$(missing "${feature_tools[@]}")" ]; then
        cli_features=(--features "towpath-cli/kerberos,towpath-cli/oauth-extensions")
    fi
    features=(--features towpath-tests/full "${cli_features[@]}")
    [ -z "$debug" ] || return 0
    # Optimized programs leave more of the cores to Kafka and its clients.
    profile=optimized programs=${programs%/*}/optimized simulation_artifacts=$scratch/optimized-artifacts
}

# build NAME COMMAND: a step without which the run cannot continue.
build() {
    say "$1"
    step "$@" || finish
}

build_programs() {
    local names=(towpath scenarios towpath-client) targets
    ! includes_full || names+=(apache-kafka crashes)
    targets=("${names[@]/#/--bin=}")
    if [ "$profile" = dev ]; then
        cargo build --workspace "${features[@]}" "${targets[@]}"
        return
    fi
    [ -z "${selected[simulation]:-}" ] || targets+=(--test=simulation)
    # Without the feature `full`, this build shares every crate with the documented commands for long simulations.
    cargo build --config .cargo/optimized.toml --workspace "${cli_features[@]}" "${targets[@]}" \
        --message-format json-render-diagnostics >"$simulation_artifacts" || return
    # The next build without optimization replaces the programs in `debug`.
    mkdir -p "$programs" && ln -f "${names[@]/#/${programs%/*}/debug/}" "$programs"
}

needs_test_binaries() {
    [[ " ${!selected[*]} " =~ \ (lints|unit|links|kafka|stores|readiness)\  || $profile = dev && -n ${selected[simulation]:-} ]]
}

# The compiler has a low priority, so that the parts beside it meet their deadlines.
build_tests() {
    nice -n 19 cargo build --workspace --all-targets "${features[@]}" --message-format json-render-diagnostics >"$artifacts"
}

# Prints `NAME<tab>PACKAGE FOLDER<tab>EXECUTABLE` for each test binary of the build.
test_binaries() {
    local pattern='.*"manifest_path":"([^"]*)/Cargo.toml","target":\{[^}]*"name":"([^"]*)"'
    pattern+='.*"profile":\{[^}]*"test":true.*"executable":"([^"]*)".*'
    sed -nE "s|$pattern|\2\t\1\t\3|p" "$artifacts" | sort
}
