# shellcheck shell=bash disable=SC2154
# Runs the test binaries of the build, and the doc tests.
#
# The tests of a binary share a process, and with it the Kafka clusters that are already running (src/kafka/pool.rs). A runner
# with one process per test would start a JVM for each. The binary `kafka` is the test group of the JVM-heavy tests.

# Only a hang should reach these limits. On two slow, busy cores, one link test took 281 s.
if [ "$tier" = fast ]; then test_limit_s=180; else test_limit_s=480; fi
# There, all link tests together need about 35 minutes.
binary_limit=50m
# These tests of the binary `kafka` also exist for Kafka 4.1, so only --all runs them.
second_version_tests=(rolled_back_on_kafka_3_9 coordinator_on_kafka_3_9 written_to_kafka_3_9 changes_of_kafka_3_9 kafka_3_9_serves)

# part_of BINARY: prints the part that runs this test binary.
part_of() {
    case $1 in
    tidy) echo lints ;;
    simulation | links | kafka | stores | readiness) echo "$1" ;;
    *) echo unit ;;
    esac
}

# These tests mostly wait. In the full tier, no JVM runs beside them, so twice as many can run at once.
run_links() {
    local threads=$RUST_TEST_THREADS
    [ "$tier" != full ] || threads=$((2 * threads))
    RUST_TEST_THREADS=$threads run_test_binaries links
}
run_kafka() { RUST_TEST_THREADS=${TOWPATH_TEST_JVM_JOBS:-$RUST_TEST_THREADS} run_test_binaries kafka; }
run_stores() { run_test_binaries stores; }
run_readiness() {
    run_test_binaries readiness
    [ ${#filters[@]} -eq 0 ] || grep -qF "${filters[@]/#/-e}" <<<example || return 0
    step_needing python3-venv redis-server -- "the example pipeline" timed "the example pipeline" tests/example/run
}
run_simulation() { artifacts=$simulation_artifacts run_one_test_per_core simulation; }
run_unit() { run_one_test_per_core unit; }

# For tests that hardly wait: more threads would only starve the other lanes, and bring each test closer to its time limit.
run_one_test_per_core() { RUST_TEST_THREADS=$((RUST_TEST_THREADS < $(nproc) ? RUST_TEST_THREADS : $(nproc))) run_test_binaries "$1"; }

# run_test_binaries PART
run_test_binaries() {
    local name folder executable count=0
    while IFS=$'\t' read -r name folder executable; do
        [ "$(part_of "$name")" = "$1" ] || continue
        count=$((count + 1))
        run_test_binary "$name" "$folder" "$executable" "${filters[@]}"
    done < <(test_binaries)
    [ "$count" -gt 0 ] || fail "find the test binaries in Cargo's output"
}

# run_tests_of FILE: builds only the unit tests of the file's crate, and runs those of the file's top-level module.
run_tests_of() {
    local crate=${1%/src/*} module=${1##*/src/} package target=--lib name folder executable
    [[ -f $1 && -f $crate/Cargo.toml ]] || fail "$1 is not in the src folder of a crate; fix: give its path from the repository's root" || return
    [[ $module != bin/* ]] || fail "$1 is a program without unit tests; fix: run tests/run without a file" || return
    package=$(cargo pkgid --manifest-path "$crate/Cargo.toml")
    [ -f "$crate/src/lib.rs" ] || target=--bins
    # Cargo resolves features for the selected packages. With the CLI among them, the compiled dependencies are reused.
    cargo test --no-run -p towpath-cli -p "$package" "$target" --message-format json-render-diagnostics >"$artifacts" ||
        fail "the tests compile" || return
    IFS=$'\t' read -r name folder executable < <(test_binaries)
    module=${module%%[/.]*}::
    # A module without tests of its own is covered by the other tests of its crate.
    "$executable" --list "$module" | grep ': test$' >/dev/null || module=''
    run_test_binary "$name" "$folder" "$executable" "$module"
}

run_doc() {
    local start=$SECONDS
    cargo test --quiet --workspace "${features[@]}" --doc --no-fail-fast -- --format pretty >"$scratch/output" 2>&1
    count_results "doc tests" $? "$start"
}

# tiers_of NAME EXECUTABLE: prints `TIER TEST` for each test of the binary. Fails if a rule matches no test.
tiers_of() {
    "$2" --list | sed -n 's/: test$//p' | awk -v binary="$1" '
        NR == FNR { if ($2 == binary) { tier[++rules] = $1; prefix[rules] = $3 }; next }
        {
            first_tier = "fast"
            if (binary == "links" || binary == "simulation" || $0 ~ /(^|::)(simulation|seeds)::/) first_tier = "ci"
            for (rule = 1; rule <= rules; rule++) {
                if (index($0, prefix[rule]) == 1) { first_tier = tier[rule]; has_matched[rule] = 1 }
            }
            print first_tier, $0
        }
        END {
            for (rule = 1; rule <= rules; rule++) {
                if (!has_matched[rule]) { print "no test begins with " prefix[rule] >"/dev/stderr"; exit 1 }
            }
        }' tests/check/fast_tier.txt -
}

# run_test_binary NAME FOLDER EXECUTABLE [FILTER]...
run_test_binary() {
    local options=("${@:4}") reason='' test watch=cat start=$SECONDS
    # The harness has no time limit, but its output names the tests that are still running.
    includes_full || watch=stop_slow_test
    # The skipped test is a benchmark: it asserts nothing, and takes minutes without optimization.
    [ "$tier" != all ] || options+=(--include-ignored --skip the_cost_of_a_decision)
    # Every tier checks the list, so that CI notices a renamed test.
    tiers_of "$1" "$3" >"$scratch/tiers" || fail "tests/check/fast_tier.txt names a test that $1 lacks"
    if [[ $tier = fast && -z $source_file && ${#filters[@]} -eq 0 ]]; then
        mapfile -t options < <(sed -n 's/^fast //p' "$scratch/tiers")
        [ ${#options[@]} -gt 0 ] || return 0
        options+=(--exact)
    elif [[ $tier = ci && ${#filters[@]} -eq 0 ]]; then
        mapfile -t options < <(sed -n 's/^full /--skip=/p' "$scratch/tiers")
        options+=(--exact)
    fi
    [[ $tier != full || $1 != kafka ]] || options+=("${second_version_tests[@]/#/--skip=}")
    case $1 in
    kafka) reason=$(skip_reason "${jvm_tools[@]}" python3-venv) ;;
    tidy) reason=$(skip_reason git) ;;
    esac
    if [ -n "$reason" ]; then
        for test in $("$3" --list | sed -n 's/: test$//p'); do skip "$1 $test" "$reason"; done
        return
    fi
    # The harness reports durations only with an unstable option, which RUSTC_BOOTSTRAP allows. Cargo must not see that
    # variable: it would recompile the dependencies that check it.
    (echo "$BASHPID" >"$scratch/pid" && cd "$2" && CARGO_MANIFEST_DIR=$2 RUSTC_BOOTSTRAP=1 exec timeout --foreground "$binary_limit" "$3" \
        -Z unstable-options --report-time "${options[@]}") </dev/null 2>"$scratch/errors" | "$watch" >"$scratch/output"
    count_results "$1" $? "$start"
}

# Copies the output of a test binary, and ends the binary when one of its tests exceeds the limit. The harness reports
# each test that has run for a minute.
stop_slow_test() {
    local line text test status
    local -A deadlines=()
    while true; do
        IFS= read -r -t 1 text
        status=$?
        printf %s "$text"
        # After a timeout, `text` is only a part of the line.
        line+=$text
        [ "$status" -ne 1 ] || return 0
        if [ "$status" -eq 0 ]; then
            echo
            read -r _ test _ <<<"$line"
            case $line in
            'test '*' has been running for over 60 seconds') deadlines[$test]=$((SECONDS + test_limit_s - 60)) ;;
            'test '*' ... '*) unset "deadlines[$test]" ;;
            esac
            line=''
        fi
        for test in "${!deadlines[@]}"; do
            [ "$SECONDS" -ge "${deadlines[$test]}" ] || continue
            printf '\ntest %s ... FAILED: stopped after %d s\n' "$test" "$test_limit_s"
            kill "$(<"$scratch/pid")"
            return 1
        done
    done
}

# count_results NAME EXIT_CODE START: evaluates the files `output` and `errors` that a test binary left.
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
        while read -r test; do fail "$1 $test" "$test"; done < <(sed -nE 's/^test (.*) \.\.\. FAILED.*/\1/p' "$scratch/output")
        # A binary that crashed names no failed test.
        [ "$failed" -gt "$failures" ] || fail "$1 exited with code $2"
    fi
    skip_reported "$scratch/errors"
    [ "$2" -ne 0 ] || echo "ok   $1 $((SECONDS - $3)) s ($ok tests)"
    rm "$scratch/output" "$scratch/errors"
}
