# shellcheck shell=bash disable=SC2154
# Counts results, and prints the summary: the slowest tests, what was skipped, what failed, and the closing line.

reset_results() {
    passed=0 failed=0
    : >"$scratch/times"    # lines of `SECONDS NAME`
    : >"$scratch/parts"    # lines of `SECONDS s SECONDS s of CPU NAME`
    : >"$scratch/skipped"  # lines of `NAME (REASON)`
    : >"$scratch/failures" # lines of `NAME`
    : >"$scratch/reruns"   # commands
}
reset_results

say() { printf '\n== %s (after %d s)\n' "$*" "$SECONDS"; }

# fail NAME [FILTER]: the filter selects only this test in its part.
fail() {
    failed_names+=("${@:2}")
    failed=$((failed + 1))
    echo "$1" >>"$scratch/failures"
    echo "FAILED: $1"
    return 1
}

# skip NAME REASON. A reason that begins with `needs` names missing tools, and CI must have every tool.
skip() {
    if [[ -n ${CI:-} && $2 == needs* ]]; then fail "$1 ($2)"; else echo "$1 ($2)" >>"$scratch/skipped"; fi
}

# skip_reported FILE: records the lines `skip NAME (REASON)` that a test binary or the scenario runner printed.
skip_reported() {
    local name reason
    while IFS=$'\t' read -r name reason; do
        skip "$name" "$reason"
    done < <(sed -nE 's/^skip (.*) \((.*)\)$/\1\t\2/p' "$1")
}

# timed NAME COMMAND...: records the command's duration as that of a test.
timed() {
    local start=$SECONDS status=0
    "${@:2}" || status=$?
    echo "$((SECONDS - start)) $1" >>"$scratch/times"
    return "$status"
}

# quietly COMMAND...: prints the command's output only if it fails, because several lanes share the terminal.
quietly() { "$@" >"$scratch/quiet" 2>&1 || { cat "$scratch/quiet" && false; }; }

# step NAME COMMAND...: a check that passes or fails as a whole.
step() {
    local start=$SECONDS
    "${@:2}" || fail "$1" || return
    passed=$((passed + 1))
    echo "ok   $1 $((SECONDS - start)) s"
}

finish() {
    local skipped
    skipped=$(wc -l <"$scratch/skipped")
    if [ -s "$scratch/times" ]; then
        say "the ten slowest tests"
        LC_ALL=C sort -rn "$scratch/times" | awk 'NR <= 10 { seconds = $1; $1 = ""; printf "%7.1f s %s\n", seconds, $0 }'
    fi
    if [ -s "$scratch/parts" ]; then
        say "the duration of each part"
        cat "$scratch/parts"
    fi
    if [ "$skipped" -gt 0 ]; then
        say skipped
        cat "$scratch/skipped"
        print_install_command
    fi
    if [ "$failed" -gt 0 ]; then
        say failed
        cat "$scratch/failures"
    fi
    if [ -s "$scratch/reruns" ]; then
        say "to repeat what failed"
        cat "$scratch/reruns"
    fi
    printf '\nThe run took %d min %d s.\n' $((SECONDS / 60)) $((SECONDS % 60))
    printf '%d passed, %d failed' "$passed" "$failed"
    if [ "$skipped" -gt 0 ]; then printf ', %d skipped\n' "$skipped"; else echo; fi
    [ "$failed" -eq 0 ] && [ "$passed" -gt 0 ] || exit 1
    exit 0
}
