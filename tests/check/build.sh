# shellcheck shell=bash disable=SC2154
# Builds the programs and the test binaries.

# The targets that require the feature `full` in tests/Cargo.toml. CI lints them, but neither compiles nor runs them.
full_tier_targets=(bench bench_mirror kafka readiness stores)
artifacts=$scratch/artifacts diagnostics=$scratch/diagnostics features=() cli_features=()

# The fast tier changes no setting, so it reuses everything that `cargo run` has compiled. The other tiers reuse the dependencies.
choose_build() {
    [ "$tier" != fast ] || return 0
    features=(--features towpath-tests/full)
    if has clippy; then export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/check/rustc; fi
    if [ "$tier" = ci ]; then export TOWPATH_LINT_ONLY=${full_tier_targets[*]}; else unset TOWPATH_LINT_ONLY; fi
    if [ "$tier" = all ] && [ -z "$(missing "${feature_tools[@]}")" ]; then
        cli_features=(--features "towpath-cli/kerberos,towpath-cli/oauth-extensions")
        features+=("${cli_features[@]}")
    fi
}

# build NAME COMMAND: a step without which the run cannot continue.
build() {
    say "$1"
    step "$@" || finish
}

build_programs() {
    harness_programs=(scenarios towpath-client)
    ! includes_full || harness_programs+=(apache-kafka crashes)
    cargo build --workspace "${features[@]}" --bin towpath "${harness_programs[@]/#/--bin=}"
}

# Optimized daemons leave more of the cores to Kafka and its clients. The tests in process, the fast tier and CI keep their
# debug assertions and overflow checks.
use_optimized_towpath() {
    local target=${programs%/*}
    env -u RUSTC_WORKSPACE_WRAPPER cargo build --release -p towpath-cli --bin towpath "${cli_features[@]}" || return
    programs=$target/optimized
    export TOWPATH_BIN_DIR=$programs
    mkdir -p "$programs" && ln -sf ../release/towpath "${harness_programs[@]/#/../debug/}" "$programs"
}

needs_test_binaries() { [[ " ${!selected[*]} " =~ \ (lints|unit|simulation|links|kafka|stores|readiness)\  ]]; }

# The compiler has a low priority, so that the parts beside it meet their deadlines.
build_tests() {
    nice -n 19 cargo build --workspace --all-targets "${features[@]}" --message-format json-render-diagnostics 2>&1 >"$artifacts" |
        tee "$diagnostics"
}

# Prints `NAME<tab>PACKAGE FOLDER<tab>EXECUTABLE` for each test binary of the build.
test_binaries() {
    local pattern='.*"manifest_path":"([^"]*)/Cargo.toml","target":\{[^}]*"name":"([^"]*)"'
    pattern+='.*"profile":\{[^}]*"test":true.*"executable":"([^"]*)".*'
    sed -nE "s|$pattern|\2\t\1\t\3|p" "$artifacts" | sort
}
