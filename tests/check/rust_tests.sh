# shellcheck shell=bash disable=SC2154
# Runs the test binaries of the build, and the doc tests.
#
# The tests of a binary share a process, and with it the Kafka clusters that are already running (src/kafka/pool.rs). A runner
# with one process per test would start a JVM for each. The binary `kafka` is the test group of the JVM-heavy tests.

run_rust_tests() {
    local name folder executable count=0
    say "unit, property and integration tests"
    while IFS=$'\t' read -r name folder executable; do
        count=$((count + 1))
        if is_in_tier "$name"; then once "$(paths_read_by "$name")" run_test_binary "$name" "$folder" "$executable"; fi
    done < <(test_binaries)
    [ "$count" -gt 0 ] || fail "find the test binaries in Cargo's output"
    once . run_doc_tests
}

# Only the slow binaries are worth a narrower answer than all files.
paths_read_by() {
    case $1 in
    kafka | links | readiness | stores) echo tests/tests ;;
    towpath_broker) echo broker ;;
    *) echo . ;;
    esac
}

run_doc_tests() {
    cargo test --quiet --workspace "${features[@]}" --doc --no-fail-fast -- --format pretty >"$scratch/output" 2>&1
    count_results "doc tests" $?
}

# run_test_binary NAME FOLDER EXECUTABLE
run_test_binary() {
    local options=() reason='' test limit=40m
    # The harness has no time limit, but its output names the tests that are still running.
    [ "$tier" != fast ] || limit=10m
    # The skipped test is a benchmark: it asserts nothing, and takes minutes without optimization.
    [ "$tier" != all ] || options+=(--include-ignored --skip the_cost_of_a_decision)
    case $1 in
    kafka) reason=$(skip_reason "${jvm_tools[@]}" python3-venv) options+=(--test-threads "$TOWPATH_TEST_JVM_JOBS") ;;
    tidy) reason=$(skip_reason git) ;;
    esac
    if [ -n "$reason" ]; then
        for test in $("$3" --list | sed -n 's/: test$//p'); do skip "$1 $test" "$reason"; done
        return
    fi
    # The harness reports durations only with an unstable option, which RUSTC_BOOTSTRAP allows. Cargo must not see that
    # variable: it would recompile the dependencies that check it.
    (cd "$2" && CARGO_MANIFEST_DIR=$2 RUSTC_BOOTSTRAP=1 exec timeout --foreground "$limit" "$3" \
        -Z unstable-options --report-time "${options[@]}") </dev/null >"$scratch/output" 2>"$scratch/errors"
    count_results "$1" $?
}

# count_results NAME EXIT_CODE: evaluates the files `output` and `errors` that a test binary left.
count_results() {
    local ok skipped failures test
    touch "$scratch/errors"
    skipped=$(grep -cE '^skip .* \(.*\)$' "$scratch/errors")
    # The harness counts a test that reported itself as skipped as passed.
    ok=$(awk -v skipped="$skipped" '/^test result:/ { ok += $4 } END { print (ok > skipped ? ok - skipped : 0) }' "$scratch/output")
    passed=$((passed + ok)) failures=$failed
    sed -nE "s/^test (.*) \.\.\. [a-zA-Z]+ <([0-9.]+)s>$/\2 $1 \1/p" "$scratch/output" >>"$scratch/times"
    if [ "$2" -ne 0 ]; then
        grep -hvE '^(test .* \.\.\. (ok|ignored).*|running [0-9]+ tests?|)$' "$scratch/output" "$scratch/errors"
        while read -r test; do fail "$1 $test"; done < <(sed -nE 's/^test (.*) \.\.\. FAILED.*/\1/p' "$scratch/output")
        # A binary that crashed names no failed test.
        [ "$failed" -gt "$failures" ] || fail "$1 exited with code $2"
    fi
    skip_reported "$scratch/errors"
    printf '%-24s %4d ok, after %d s\n' "$1" "$ok" "$SECONDS"
    rm "$scratch/output" "$scratch/errors"
}
