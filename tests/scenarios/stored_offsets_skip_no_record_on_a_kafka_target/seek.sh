#!/usr/bin/env bash
# seek.sh SOURCE TARGET TOPIC same|repeats OFFSET...: compares what follows each offset on both clusters.
set -euo pipefail
source=$1 target=$2 topic=$3 expected=$4
shift 4

values() { kcat -b "$1" -Ceqt "$topic" -p 0 -o "$2" -X isolation.level=read_uncommitted -f '%s\n'; }

for offset in "$@"; do
    values "$source" "$offset" >on-source
    values "$target" "$offset" >on-target
    test -s on-source
    if grep -qx '' on-target; then
        echo "the target returns fillers after offset $offset" && exit 1
    fi
    if [ "$expected" = same ]; then
        cmp on-source on-target
    else
        tail -n "$(wc -l <on-source)" on-target | cmp on-source -
    fi
done
