# shellcheck shell=bash disable=SC2154
# The checks that run the built binaries: the commands of the documentation, released data, scenarios and soak runs.

# Beyond the fast tier, the demo runs as the command of the README, which needs namespaces.
run_demo() {
    # The demo waits for a minute without direct writes, so it has a longer limit than a test.
    local command=("$programs/towpath" demo) limit_s=300
    if [[ $tier != fast && -z $(pages_skip_reason) ]]; then command=(tests/readme "$programs"); fi
    TMPDIR=$scratch timed "the demo" timeout --foreground --verbose --kill-after 10 "$limit_s" "${command[@]}" >"$scratch/demo" 2>&1 &
    step "the demo" await_job $! "$scratch/demo" &&
        step "each step of the demo fits 100 columns" awk '/^ *[0-9.]+ s  / { steps++; if (length > 100) { print; long++ } } END { exit long || !steps }' "$scratch/demo"
}

run_pages() {
    local pages jobs=() index reason
    pages=(docs/start/tutorial.md docs/guides/{security,deploying,backup,broker-cluster,tables,masking}.md)
    pages+=("docs/guides/migrate.md#migrating-to-a-kafka-cluster" "docs/guides/migrate.md#migrating-to-the-bundled-broker")
    reason=$(pages_skip_reason)
    # Each page has a network of its own and mostly waits, so several run at once.
    for index in "${!pages[@]}"; do
        [ ${#filters[@]} -eq 0 ] || grep -qF "${filters[@]/#/-e}" <<<"${pages[index]}" || continue
        while [ "$(jobs -rp | wc -l)" -ge "$RUST_TEST_THREADS" ]; do sleep 1; done
        if [ -n "$reason" ]; then skip "the commands of ${pages[index]}" "$reason"; else
            timed "the commands of ${pages[index]}" tests/readme "$programs" "${pages[index]}" >"$scratch/page-$index" 2>&1 &
            jobs[index]=$!
        fi
    done
    for index in "${!jobs[@]}"; do
        step "the commands of ${pages[index]}" await_job "${jobs[index]}" "$scratch/page-$index" ||
            failed_names+=("${pages[index]}")
    done
}

pages_skip_reason() {
    local tools=(ip unshare)
    ! includes_full || tools+=("${jvm_tools[@]}" curl kcat openssl python3-venv)
    skip_reason "${tools[@]}" | grep . && return
    unshare --map-root-user --net --pid --fork --mount-proc true 2>/dev/null || echo "needs unprivileged user namespaces"
}

# await_job PID OUTPUT: prints the job's output if it fails.
await_job() { wait "$1" || { cat "$2" && false; }; }

# Every version must open the data of the released versions, and offer their commands and options.
run_released() {
    local folder=${TOWPATH_RELEASED:-../shared/released} data version newest
    if [ ! -d "$folder" ]; then
        skip "released data and interface" "no folder $folder; TOWPATH_RELEASED names another"
        return
    fi
    newest=$(newest_release "$folder")
    for data in "$folder"/*.tar.gz; do
        version=$(basename "$data" .tar.gz)
        step "released interface: $version" bash "$folder/interface.sh" "$programs/towpath" "$folder/$version.interface"
        if [[ $tier = ci && -n $newest && $newest != "$version"* ]]; then continue; fi
        step_needing python3-venv -- "released data opens: $version" timed "released data: $version" open_released "$folder/check.py" "$data"
        [[ $tier = all || $tier = full && ( -z $newest || $newest == "$version"* ) ]] || continue
        step_needing python3-venv -- "released data becomes a cluster: $version" \
            timed "upgrade to a cluster: $version" open_released tests/check/cluster_upgrade.py "$data"
    done
}

# newest_release FOLDER: prints the newest commit that has an archive. A shallow clone prints nothing, and so opens every archive.
newest_release() { basename --suffix .tar.gz "$1"/*.tar.gz | git rev-list --stdin --topo-order --max-count 1 2>/dev/null; }

# open_released SCRIPT ARCHIVE
open_released() {
    local tools
    tools=$(python_with confluent-kafka==2.16.2) || return
    PYTHONPATH=$PYTHONPATH:${2%/*} quietly "$tools/python" -B "$1" "$programs/towpath" "$2"
}

run_scenarios() {
    local status failures=$failed name
    "$programs/scenarios" --shard "$shard" "${scenario_options[@]}" "${names[@]}" 2>&1 | tee "$scratch/scenarios"
    status=${PIPESTATUS[0]}
    passed=$((passed + $(grep -c '^ok   ' "$scratch/scenarios")))
    sed -nE 's/^(ok  |FAIL) ([^(]*) ([0-9.]+) s( \(.*)?$/\3 scenario \2/p' "$scratch/scenarios" >>"$scratch/times"
    while read -r name; do fail "scenario $name" "$name"; done < <(sed -nE 's/^FAIL (.*) [0-9.]+ s$/\1/p' "$scratch/scenarios")
    [ "$status" -eq 0 ] || [ "$failed" -gt "$failures" ] || fail "scenarios exited with code $status"
    skip_reported "$scratch/scenarios"
}

# check_needing TOOL... -- NAME COMMAND...: a long step, which is timed and prints its output only if it fails.
check_needing() {
    local tools=()
    while [ "$1" != -- ]; do tools+=("$1") && shift; done
    step_needing "${tools[@]}" -- "$2" timed "$2" quietly "${@:3}"
}

# The checks with random faults have new seeds in each run. The nightly workflow makes them longer.
broker_kills=30 table_kills=15 fault_minutes=0
[ -z "${TOWPATH_TEST_LONG:-}" ] || broker_kills=200 table_kills=100 fault_minutes=10

run_faults() {
    local name="faults of three brokers" reason
    reason=$(skip_reason nft | grep . || pages_skip_reason)
    [ -z "$reason" ] || { skip "$name" "$reason"; return; }
    check_needing -- "$name" "$programs/crashes" --brokers 3 --minutes "$fault_minutes"
    [ "$tier" != all ] || check_needing -- "$name with a WAL store" "$programs/crashes" --brokers 3 --wal-store
}

run_kills() {
    local wal crashes=("$programs/crashes" --kills "$broker_kills")
    for wal in disk object; do
        check_needing -- "$broker_kills kills with the $wal WAL" "${crashes[@]}" --wal "$wal"
        check_needing -- "$broker_kills kills during transactions with the $wal WAL" "${crashes[@]}" --wal "$wal" --transactions
    done
}

# The full tier leaves out Apache Kafka, and runs each test of the readers with only one kind of catalog.
run_tables() {
    local command=(tests/tables/run -k EmbeddedCatalog.test_every_mode -k RestCatalog.test_an_erasure -k Privacy -k identical_offsets)
    [ "$tier" != all ] || command=(env "TOWPATH_TEST_KILLS=$table_kills" TOWPATH_TEST_ORDERS=5000 tests/tables/run)
    check_needing "${jvm_tools[@]}" openssl python3-venv -- "tables with outside readers and kills" "${command[@]}"
}

run_console() { check_needing chromium node npm python3-venv -- "the console in Chromium" tests/console/run; }
run_differential() { check_needing java mvn python3 -- "the same responses as Apache Kafka" tests/differential/run; }
run_connect() { check_needing java mvn micromamba python3-venv -- "real connectors and registries" tests/connect/run; }
run_jobs() { check_needing java mvn python3-venv -- "Spark and Flink jobs between Kafka clusters" tests/jobs/run; }
run_soak() { check_needing openssl python3-venv -- "a short soak of an estate" tests/soak/run --families 2 --minutes 3; }
run_deployments() {
    check_needing helm jq docker-compose ip openssl python3-venv unshare -- deployments tests/deployments/run "$programs"
}
