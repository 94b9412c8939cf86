# shellcheck shell=bash
# Counts the claims that the checks of the artifacts make.

passed=0 failed=0

# check CLAIM COMMAND...: the claim holds if the command succeeds.
check() {
    local claim=$1 said
    shift
    if said=$("$@" 2>&1); then
        passed=$((passed + 1))
        echo "ok    $claim"
    else
        failed=$((failed + 1))
        printf 'FAIL  %s\n%s\n' "$claim" "$(tail -n 10 <<<"$said")"
    fi
}

# within SECONDS COMMAND...: waits until the command succeeds.
within() {
    local end=$((SECONDS + $1))
    shift
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep 0.2
    done
}

not() { ! "$@"; }

# prints PATTERN COMMAND...: succeeds if the output matches, whatever the command's exit code is.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    echo "$output"
    grep -qE "$1" <<<"$output"
}

finish() {
    echo "$passed passed, $failed failed"
    [ "$failed" = 0 ]
}
