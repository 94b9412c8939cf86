# shellcheck shell=bash disable=SC2154
# Selects the parts of a run, and runs them in concurrent lanes. The function `run_NAME` is the part NAME.

declare -A selected=()      # the parts of this run
declare -A running_lanes=() # the parts of each lane, by process ID

# Applies the tier, --only and --shard. Shards take the parts in turn, so the longest are listed first.
select_parts() {
    local parts=(links unit simulation) name turn=0
    [ "$tier" != all ] || parts+=(kills connect jobs soak deployments)
    ! includes_full || parts+=(kafka pages stores console tables faults readiness differential)
    parts+=(demo)
    [ "$tier" = fast ] || parts+=(released lints doc)
    parts+=(scenarios)
    for name in ${only//,/ }; do
        [[ " ${parts[*]} " != *" $name "* ]] || continue
        printf 'error: this tier has no part %s\nfix: select another tier, or one of: %s\n' "$name" "${parts[*]}" >&2
        return 1
    done
    for name in "${parts[@]}"; do
        [[ -z $only || ,$only, == *",$name,"* ]] || continue
        # Every shard has a share of the scenarios.
        if [ "$name" = scenarios ] || ((turn++ % ${shard#*/} + 1 == ${shard%/*})); then selected[$name]=yes; fi
    done
}

# cpu_seconds PID: prints the processor time of the child processes that this process has waited for.
cpu_seconds() { awk -v ticks="$(getconf CLK_TCK)" '{ print int(($16 + $17) / ticks) }' "/proc/$1/stat" 2>/dev/null || echo 0; }

# part NAME: runs a part. Records its duration, its processor time, and the command that repeats what failed.
part() {
    local start=$SECONDS failed_before=$failed failed_names=() again=(tests/run) lane=$BASHPID cpu_before
    say "$1"
    cpu_before=$(cpu_seconds "$lane")
    "run_$1"
    printf '%5d s %5d s of CPU  %s\n' $((SECONDS - start)) $(($(cpu_seconds "$lane") - cpu_before)) "$1" >>"$scratch/parts"
    [ "$failed" -gt "$failed_before" ] || return 0
    [ "$tier" = fast ] || again+=("--$tier")
    again+=(${debug:+--debug} --only "$1")
    # A failure without a name, such as a crash of the test binary, needs the whole part.
    [ ${#failed_names[@]} -ne $((failed - failed_before)) ] || again+=("${failed_names[@]@Q}")
    echo "${again[*]}" | tee -a "$scratch/reruns"
}

# start_lane PART...: runs those of the parts that are selected, one after the other, in the background.
# A lane counts its results in a folder of its own, and `await_lanes` adds them up.
start_lane() {
    # Job control gives the lane a process group, so that `stop_lanes` also reaches its child processes.
    set -m
    (
        scratch=$scratch/lane-$BASHPID
        mkdir "$scratch" && reset_results
        for name; do [ -z "${selected[$name]:-}" ] || part "$name"; done
        echo "$passed $failed" >"$scratch/counts"
    ) </dev/null &
    set +m
    running_lanes[$!]=$*
}

await_lanes() {
    local job list lane_passed lane_failed
    for job in "${!running_lanes[@]}"; do
        wait "$job"
        # A test that was stopped at its time limit may have left processes behind.
        kill -KILL -- "-$job" 2>/dev/null
        if read -r lane_passed lane_failed <"$scratch/lane-$job/counts"; then
            passed=$((passed + lane_passed)) failed=$((failed + lane_failed))
            for list in times skipped failures reruns parts; do cat "$scratch/lane-$job/$list" >>"$scratch/$list"; done
        else
            fail "${running_lanes[$job]} ended without a result"
        fi
        unset "running_lanes[$job]"
    done
}

stop_lanes() {
    local job
    for job in "${!running_lanes[@]}"; do kill -- "-$job" 2>/dev/null; done
}
