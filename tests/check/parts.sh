# shellcheck shell=bash disable=SC2154
# Records what `--all` has passed, so that `--all --resume` can run the rest in parts.

# A part starts no check after this time, which leaves its last check the rest of the hour.
part_starts_s=$((25 * 60))
records='' postponed=0

# Identifies what is tested: every file that git does not ignore, the compiler, and whether the optional features are built.
fingerprint() {
    {
        git ls-files -z --cached --others --exclude-standard | LC_ALL=C sort -zu | xargs -0 sha256sum 2>/dev/null
        rustc --version
        missing "${feature_tools[@]}"
    } | sha256sum | cut -c -16
}

open_records() {
    if ! git ls-files --error-unmatch tests/run >/dev/null 2>&1; then
        [ -z "$resumes" ] || fail "--resume needs a git working copy; fix: run --all without it"
        return
    fi
    records=${CARGO_TARGET_DIR:-target}/passed/$(fingerprint)
    [ -n "$resumes" ] || rm -rf "$records"
    mkdir -p "$records" && touch "$records"/{scenarios,failures} || fail "create $records"
}

# Ends the run if a result would be recorded for other sources than those that were tested.
check_sources_unchanged() {
    [ "$(fingerprint)" != "${records##*/}" ] || return 0
    records=''
    fail "the sources changed during the run; fix: run it again"
    finish
}

has_time() { [ -z "$resumes" ] || [ "$SECONDS" -lt "$part_starts_s" ]; }

# once COMMAND...: runs a command that counts its own results, unless an earlier part has passed it.
once() {
    [ -n "$records" ] || { "$@"; return; }
    local record passed_before=$passed failed_before=$failed skipped_before
    # A record has the number of passed tests, and then the skipped ones.
    record=$records/$(sha256sum <<<"$*" | cut -c -16)
    if [ -s "$record" ]; then
        passed=$((passed + $(head -n 1 "$record")))
        tail -n +2 "$record" >>"$scratch/skipped"
    elif has_time; then
        skipped_before=$(wc -l <"$scratch/skipped")
        "$@"
        check_sources_unchanged
        if [ "$failed" -eq "$failed_before" ] && [ "$passed" -gt "$passed_before" ]; then
            { echo $((passed - passed_before)) && tail -n +$((skipped_before + 1)) "$scratch/skipped"; } >"$record"
        fi
    else
        postponed=$((postponed + 1))
    fi
}

# Runs the cases that have not passed yet, in batches, between which a part can end.
run_remaining_scenarios() {
    local remaining=() passed_before=$passed batch=20
    "$programs/scenarios" --all --list "${scenario_names[@]}" >"$scratch/cases" || fail "list the scenarios" || return
    mapfile -t remaining < <(grep -vxFf "$records/scenarios" "$scratch/cases")
    while [ ${#remaining[@]} -gt 0 ] && has_time; do
        run_scenarios "${scenario_options[@]}" "${remaining[@]:0:batch}"
        check_sources_unchanged
        sed -nE 's/^ok   ([^(]*) [0-9.]+ s( \(.*)?$/\1/p' "$scratch/scenarios" >>"$records/scenarios"
        remaining=("${remaining[@]:batch}")
    done
    passed=$((passed_before + $(grep -cxFf "$records/scenarios" "$scratch/cases")))
    postponed=$((postponed + ${#remaining[@]}))
}

# A test that passes only when it is repeated has a fault, so its failure stays in the summary.
report_parts() {
    [ -n "$records" ] || return 0
    if grep -vxFf "$scratch/failures" "$records/failures" >"$scratch/earlier"; then
        say "failed in an earlier part, with the same sources"
        sort -u "$scratch/earlier"
    fi
    [ "$postponed" -eq 0 ] || printf '\nChecks that remain: %d. To continue, run: tests/run --all --resume\n' "$postponed"
}
