# shellcheck shell=bash disable=SC2154
# Settings that save processor time in --full and --all. Benchmarks run without them.

save_processor_time() {
    local jvm=(
        -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
        # A small young generation causes fewer page faults, and loading classes triggers no full collection.
        -Xmn32m -XX:MetaspaceSize=128m
        -Dlog4j2.disable.jmx=true
    )
    export TOWPATH_TEST_JVM_OPTIONS=${TOWPATH_TEST_JVM_OPTIONS-${jvm[*]}}
    export TOWPATH_TEST_POLL_MAX_MS=${TOWPATH_TEST_POLL_MAX_MS:-200}
    # Some scenarios of --all need consumers that are never idle.
    [ "$tier" = all ] || export TOWPATH_TEST_KAFKA_BURST_MS=${TOWPATH_TEST_KAFKA_BURST_MS:-250}
}
