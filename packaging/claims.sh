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

# A command that could not be run, or was killed, has not shown the opposite of a claim.
not() { if "$@"; then false; else [ $? -lt 126 ]; fi; }

# prints PATTERN COMMAND...: succeeds if the command succeeds, and a line of its output matches.
prints() {
    local output status=0
    output=$("${@:2}" 2>&1) || status=$?
    echo "$output"
    [ "$status" = 0 ] && grep -qE "$1" <<<"$output"
}

# check_login_libraries LOG...: takes the dynamic loader's logs (LD_DEBUG=files) of a run that has used librdkafka.
check_login_libraries() {
    check "the program loads Kerberos" grep 'file=libgssapi_krb5.* needed by [a-z/]*towpath ' "$@"
    check "librdkafka loads Cyrus SASL's GSSAPI module" grep 'calling init: .*/sasl2/libgssapiv2' "$@"
    check "the program loads libcurl, for OAuth extensions" grep 'file=libcurl.* needed by [a-z/]*towpath ' "$@"
}

finish() {
    echo "$passed passed, $failed failed"
    [ "$failed" = 0 ]
}
