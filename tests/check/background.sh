# shellcheck shell=bash disable=SC2154
# Runs independent parts side by side. Each part counts its results in a folder of its own, and `await_parts` adds them up.

declare -A running_parts=() # the name of each part, by process ID

# part NAME COMMAND...: runs a command that counts its own results, and records its duration for the summary.
part() {
    local start=$SECONDS
    say "$1"
    "${@:2}"
    printf '%5d s  %s\n' $((SECONDS - start)) "$1" >>"$scratch/parts"
}

# start_part NAME COMMAND...: runs a part in the background.
start_part() {
    # Job control gives the part a process group, so that `stop_parts` also reaches its child processes.
    set -m
    (
        scratch=$scratch/part-$BASHPID
        mkdir "$scratch" && reset_results
        part "$@"
        echo "$passed $failed" >"$scratch/counts"
    ) </dev/null &
    set +m
    running_parts[$!]=$1
}

await_parts() {
    local job list part_passed part_failed
    for job in "${!running_parts[@]}"; do
        wait "$job"
        # A test that was stopped at its time limit may have left processes behind.
        kill -KILL -- "-$job" 2>/dev/null
        if read -r part_passed part_failed <"$scratch/part-$job/counts"; then
            passed=$((passed + part_passed)) failed=$((failed + part_failed))
            for list in times skipped failures parts; do cat "$scratch/part-$job/$list" >>"$scratch/$list"; done
        else
            fail "${running_parts[$job]} ended without a result"
        fi
        unset "running_parts[$job]"
    done
}

stop_parts() {
    local job
    for job in "${!running_parts[@]}"; do kill -- "-$job" 2>/dev/null; done
}
