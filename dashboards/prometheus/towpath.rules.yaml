# Alert rules for Towpath. Load with `rule_files:`; every metric named here is one that the daemons export.
# `page` wants a person now, `ticket` wants one today.
groups:
  - name: towpath-linker
    rules:
      - alert: TowpathLinkingServiceSilent
        expr: absent(towpath_linker_limit_http_requests_max)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No linking service reports
          fix: Start it. Fences live for their session (30 min where the source allows it); until then nothing is lost.
      - alert: TowpathClusterUnreachable
        # The service asks each cluster every two seconds: nothing is waited for here.
        expr: towpath_linker_cluster_unreachable_since_timestamp_seconds > 0
        labels: { severity: page }
        annotations:
          summary: >-
            Cluster {{ $labels.cluster }} cannot be reached since {{ $value | humanizeTimestamp }}; this stops
            {{ with printf "towpath_linker_group_outage{cluster=%q} == 1" $labels.cluster | query | sortByLabel "group" -}}
            groups{{ range $index, $stopped := . }}{{ if $index }},{{ end }} {{ $stopped.Labels.group }}{{ end }} and
            {{ else }}no group and {{ end }}the mirror of its families
          fix: >-
            Start it, or mend the way to it: `towpath status` gives the reason, and the command that tells whether it answers.
            All goes on by itself then. If a target is gone for good, `towpath status` says how to take its groups back.
      - alert: TowpathGroupUnwatched
        # What was on the target within two hours and is reported by nobody now: absence is what tells that the
        # service is dead. While the source cannot be reached, no fence can be held, and the alert above tells.
        expr: >-
          last_over_time(towpath_linker_group_route[2h]) == 2 unless on (family, group) towpath_linker_group_route
          unless on (family, group) (towpath_linker_group_outage == 0)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.family }} is on the target and nobody holds its fence
          fix: >-
            Start the linking service before the fence's session ends; it adopts the fence again. If it runs, `towpath status`
            says why the family does not.
      - alert: TowpathFenceNotConfirmed
        expr: >-
          time() - towpath_linker_fence_confirmed_timestamp_seconds > 60
          unless on (family, group) (towpath_linker_group_outage == 0)
        labels: { severity: page }
        annotations:
          summary: The fence of group {{ $labels.group }} of {{ $labels.family }} was not confirmed for {{ $value | humanizeDuration }}
          fix: See `towpath fence list {{ $labels.family }}`; check that the service reaches the source.
      - alert: TowpathFenceMissing
        expr: >-
          towpath_linker_group_route == 2 unless on (family, group) towpath_linker_fence_confirmed_timestamp_seconds
          unless on (family, group) (towpath_linker_group_outage == 0)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.family }} is on the target and its fence was not confirmed since the service started
          fix: See `towpath fence list {{ $labels.family }}`; check that the service reaches the source.
      - alert: TowpathGroupAlarm
        expr: towpath_linker_group_alarms > 0
        labels: { severity: page }
        annotations:
          summary: Something is out of order with group {{ $labels.group }} of {{ $labels.family }}
          fix: See `towpath status {{ $labels.family }}`, it names each alarm.
      - alert: TowpathWayBackShort
        expr: towpath_linker_way_back_until_timestamp_seconds - time() < 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The way back of group {{ $labels.group }} of {{ $labels.family }} ends in {{ $value | humanizeDuration }}
          fix: Raise retention on the source, roll back, or complete. `towpath status {{ $labels.family }}` names the partition.
      - alert: TowpathWayBackEnding
        expr: towpath_linker_way_back_until_timestamp_seconds - time() < 7200
        labels: { severity: page }
        annotations:
          summary: The way back of group {{ $labels.group }} of {{ $labels.family }} ends in {{ $value | humanizeDuration }}
          fix: Raise retention on the source now, or decide between rollback and complete.
      - alert: TowpathOpenFilesShort
        expr: towpath_linker_open_files_max - towpath_linker_open_files < 32
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The linking service has {{ $value }} open files left, and moves no group
          fix: Raise its hard limit (LimitNOFILE= in its systemd unit, ulimit -Hn in a shell) and start it again.
      - alert: TowpathMirrorHalted
        expr: towpath_linker_halted_partitions > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.family }} are not mirrored"
          fix: See `towpath status {{ $labels.family }}`, it says why and what to do.
      - alert: TowpathStrays
        expr: towpath_linker_stray_partitions > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Somebody writes past the link of {{ $labels.family }}: only one side has those records"
          fix: See `towpath strays list {{ $labels.family }}`; move that producer, then `towpath strays copy`.
      - alert: TowpathMirrorLagging
        expr: towpath_linker_lag_ms > 10000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The mirror of {{ $labels.family }} is {{ $value | humanize }} ms behind
          fix: Compare held-back time with errors on the dashboard; raise `link.bandwidth_max` where the source allows it.
      - alert: TowpathMirrorNeverCaughtUp
        expr: towpath_linker_lag_ms == -1
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: The mirror of {{ $labels.family }} has not caught up since it began
          fix: Producers may add more than `link.bandwidth_max` lets it read.
      - alert: TowpathSourceErrors
        expr: rate(towpath_linker_source_errors_total[5m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Requests of {{ $labels.family }} to the source keep failing
          fix: See the service's log for what the source answers.
      - alert: TowpathTargetErrors
        expr: rate(towpath_linker_target_errors_total[5m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Requests of {{ $labels.family }} to the target keep failing
          fix: See the service's log for what the target answers.
      - alert: TowpathDifferencesFound
        expr: towpath_linker_diff_differences > 0
        labels: { severity: page }
        annotations:
          summary: The two sides of {{ $labels.family }} differ in {{ $value }} records
          fix: See `towpath diff {{ $labels.family }}`, it names each record. Gates refuse a cutover until it is mended.
      - alert: TowpathDiffBehind
        expr: towpath_linker_diff_uncompared_ms > 600000
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The diff of {{ $labels.family }} has not reached the end for {{ $value | humanize }} ms
          fix: Raise `diff.bandwidth_max`, or see the errors of the diff.
  - name: towpath-broker
    rules:
      - alert: TowpathBrokerWalHeld
        expr: towpath_broker_wal_held == 1
        labels: { severity: page }
        annotations:
          summary: The write-ahead log's disk or store of {{ $labels.instance }} takes nothing; nothing is acknowledged
          fix: Free space on the disk, or make the store answer; the broker goes on by itself.
      - alert: TowpathBrokerWalFileFailed
        expr: increase(towpath_broker_wal_failed_files_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} gave up a write-ahead log file after an I/O error"
          fix: Replace the disk. What was acknowledged is safe.
      - alert: TowpathBrokerUploadsBehind
        expr: towpath_broker_unuploaded_bytes > 268435456 and deriv(towpath_broker_unuploaded_bytes[10m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanize1024 }}B that are not in the object store yet"
          fix: Check the object store; at the bound producers are held back.
      - alert: TowpathBrokerStoreFailing
        expr: sum by (instance, kind) (rate(towpath_broker_object_failures_total[5m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Object store requests ({{ $labels.kind }}) of {{ $labels.instance }} keep failing
          fix: Check the store's status and the broker's credentials.
      - alert: TowpathBrokerMirrorHalted
        expr: towpath_broker_mirror_partitions_halted > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} halted {{ $value }} mirror partitions: a replay did not match what it holds"
          fix: See `towpath status`; neither side is changed until a person decides.
      - alert: TowpathBrokerPartitionUncleanable
        expr: towpath_broker_compaction_uncleanable_partitions > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} found damage while compacting; {{ $value }} partitions are not compacted any more"
          fix: Its log names partition, offset and object; restore the object from a backup of the store and restart.
      - alert: TowpathBrokerHoldsProducersBack
        expr: sum by (instance, bound) (rate(towpath_broker_appends_held_back_total[5m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} throttles producers at its bound {{ $labels.bound }}"
          fix: Find what is slow (disk or object store), or raise the bound.
