#!/usr/bin/env bash
# Succeeds if Prometheus fires TowpathCriticalAlarm for the kind of alarm in $1.
set -euo pipefail
address=$(grep -o 'msg="Listening on".* address=[0-9.:]*' prometheus.log | sed 's/.*=//')
query="ALERTS{alertname=\"TowpathCriticalAlarm\", alertstate=\"firing\", family=\"views\", kind=\"$1\"}"
curl -sfG --data-urlencode "query=$query" "http://$address/api/v1/query" | grep firing
