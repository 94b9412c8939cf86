# Prometheus alert rules for Towpath. Load this file with `rule_files:`.
# Severity `page` needs an immediate response, and `ticket` needs a response within a day.
# docs/reference/alerts.md is generated from this file, so every alert needs a `description` and a `fix`.
groups:
  - name: towpath-linker
    rules:
      - alert: TowpathLinkingServiceSilent
        # With several services, each one and its standby are a job. A job that was removed on purpose fires for an hour.
        expr: >-
          absent(towpath_linker_active == 1)
          or on () (max by (job) (last_over_time(towpath_linker_active[1h]))
          unless on (job) towpath_linker_active == 1)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No active linking service is exporting metrics
          description: >-
            Prometheus receives no metrics from an active linking service, at all or in one job. Mirroring has probably
            stopped, and no service is renewing the fences.
          fix: >-
            Start the linking service before the fences expire. Their session timeout is the cluster's
            `group.max.session.timeout.ms`, and at most 30 minutes.
      - alert: TowpathRedeployedGroupStarved
        expr: >-
          max by (family, group) (last_over_time(towpath_linker_group_forwarded_members[1d])
          unless on (job) towpath_linker_active == 1) > 0
          unless on (family) towpath_linker_group_forwarded_members
        for: 15s
        labels: { severity: page }
        annotations:
          summary: Redeployed instances of group {{ $labels.group }} of {{ $labels.family }} depend on a silent linking service
          description: >-
            Instances of a group connect through the target, and its linking service exports no metrics. Without the mirror, these
            instances keep their partitions but receive no records.
          fix: Start the linking service, or redeploy the instances with the source's `bootstrap.servers`.
      - alert: TowpathCriticalAlarm
        # The kinds of the first list have alerts of their own, and those of the second fire TowpathGroupAlarm. An alarm of
        # the whole service, such as that of the store, is also exported for each family.
        expr: >-
          towpath_linker_alarms{severity="critical", kind!~"cluster_unreachable|differences|direct_writes|group_stopped|mirror_halted",
          kind!~"consumed_while_inactive|foreign_holder|group_recovery|hold_expired|job_on_inactive_side|move_stuck|route_mismatch"} > 0
          unless (towpath_linker_alarms{family!=""} and on (job, instance, kind) towpath_linker_alarms{family=""})
        for: 15s
        labels: { severity: page }
        annotations:
          summary: >-
            {{ with $labels.family }}Family {{ . }}{{ else }}The linking service{{ end }} has the critical alarm {{ $labels.kind }}
          description: An application has stopped, or records may be lost or processed twice. The label `kind` names the alarm.
          fix: Run `towpath status {{ $labels.family }}`, which shows the cause and the fix.
      - alert: TowpathWarningAlarm
        # The excluded kinds have alerts of their own.
        expr: >-
          towpath_linker_alarms{severity="warning", kind!~"direct_writes|keys_uncertain|open_files"} > 0
          unless (towpath_linker_alarms{family!=""} and on (job, instance, kind) towpath_linker_alarms{family=""})
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: >-
            {{ with $labels.family }}Family {{ . }}{{ else }}The linking service{{ end }} has the warning {{ $labels.kind }}
          description: Applications still work, but a move or a rollback is at risk. The label `kind` names the alarm.
          fix: Run `towpath status {{ $labels.family }}`, which shows the cause and the fix.
      - alert: TowpathClusterUnreachable
        # The service polls each cluster every two seconds, so this alert needs no `for`. A rejected login also sets the
        # gauge, and fires TowpathCriticalAlarm instead.
        expr: >-
          towpath_linker_cluster_unreachable_since_timestamp_seconds > 0
          unless on (job, instance) (towpath_linker_alarms{kind="login_rejected"}
          unless on (job, instance) towpath_linker_alarms{kind="cluster_unreachable"})
        labels: { severity: page }
        annotations:
          summary: >-
            Cluster {{ $labels.cluster }} has been unreachable since {{ $value | humanizeTimestamp }}; mirroring has stopped
            {{- with printf "towpath_linker_group_outage{cluster=%q} == 1" $labels.cluster | query | sortByLabel "group" -}}
            , and these groups cannot consume:{{ range $index, $stopped := . }}{{ if $index }},{{ end }} {{ $stopped.Labels.group }}{{ end }}
            {{- end }}
          description: >-
            The linking service cannot reach a cluster. Mirroring to or from that cluster has stopped, and so have the groups
            that consume from it.
          fix: >-
            Restart the cluster or restore the network path; mirroring and consumption then resume automatically.
            `towpath status` shows the connection error, and how to roll the groups back if a target is permanently lost.
      - alert: TowpathGroupUnwatched
        # A dead service exports nothing, so this alert looks for a series that has disappeared. While the source is unreachable,
        # no fence can be renewed, and TowpathClusterUnreachable fires instead.
        expr: >-
          last_over_time(towpath_linker_group_route[2h]) == 2 unless on (family, group) towpath_linker_group_route
          unless on (family, group) (towpath_linker_group_outage == 0)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: >-
            Group {{ $labels.group }} of {{ $labels.family }} is on the target, and no linking service is renewing its fence
          description: >-
            A group that was on the target within the last two hours is no longer reported. When its fence expires, consumers on
            the source can process records in parallel with those on the target.
          fix: >-
            Start the linking service before the fence expires; the service then adopts the fence. If the service is running,
            `towpath status` shows why the family has not started.
      - alert: TowpathFenceNotConfirmed
        expr: >-
          time() - towpath_linker_fence_confirmed_timestamp_seconds > 60
          unless on (family, group) (towpath_linker_group_outage == 0)
        labels: { severity: page }
        annotations:
          summary: >-
            The fence of group {{ $labels.group }} of {{ $labels.family }} has not been confirmed for
            {{ $value | humanizeDuration }}
          description: >-
            The source has not confirmed a group's fence for more than a minute, although the source is not reported as
            unreachable.
          fix: >-
            Check that the linking service can reach the source. `towpath fence list {{ $labels.family }}` shows the state of
            the fence.
      - alert: TowpathFenceMissing
        expr: >-
          towpath_linker_group_route == 2 unless on (family, group) towpath_linker_fence_confirmed_timestamp_seconds
          unless on (family, group) (towpath_linker_group_outage == 0)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: >-
            Group {{ $labels.group }} of {{ $labels.family }} is on the target, and its fence has not been confirmed since the
            service started
          description: >-
            A group is on the target, but the linking service has not confirmed its fence on the source since it started.
          fix: >-
            Check that the linking service can reach the source. `towpath fence list {{ $labels.family }}` shows the state of
            the fence.
      - alert: TowpathGroupStopped
        expr: towpath_linker_group_stopped == 1
        labels: { severity: page }
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.family }} has stopped, because its consumers wait on the inactive cluster
          description: >-
            The consumers of a group were redeployed to the other cluster, but the group has not moved, so they receive no records.
          fix: >-
            Move the group with `towpath cutover` if its consumers are on the target, or with `towpath rollback` if they are on
            the source. `towpath status {{ $labels.family }}` prints the exact command.
      - alert: TowpathGroupAlarm
        # A stopped group has an alert of its own.
        expr: towpath_linker_group_alarms > 0 unless towpath_linker_group_alarms == towpath_linker_group_stopped
        labels: { severity: page }
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.family }} has an active alarm
          description: >-
            A group has a condition that needs an operator, such as an expired fence or offset commits on the inactive cluster.
          fix: Run `towpath status {{ $labels.family }}`, which lists each alarm.
      - alert: TowpathWayBackShort
        expr: towpath_linker_way_back_until_timestamp_seconds - time() < 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: >-
            The rollback window of group {{ $labels.group }} of {{ $labels.family }} ends in {{ $value | humanizeDuration }}
          description: >-
            Within a day, retention on the source will delete records that a group has not consumed. After that, a rollback
            cannot resume at the exact record.
          fix: >-
            Raise the retention on the source, roll the group back, or complete it. `towpath status {{ $labels.family }}` shows
            the partition that limits the window.
      - alert: TowpathWayBackEnding
        expr: towpath_linker_way_back_until_timestamp_seconds - time() < 7200
        labels: { severity: page }
        annotations:
          summary: >-
            The rollback window of group {{ $labels.group }} of {{ $labels.family }} ends in {{ $value | humanizeDuration }}
          description: A group's rollback window ends within two hours.
          fix: Raise the retention on the source now, roll the group back, or complete it.
      - alert: TowpathOpenFilesShort
        expr: towpath_linker_open_files_max - towpath_linker_open_files < 32
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The linking service has only {{ $value }} free file descriptors and cannot move groups
          description: >-
            The linking service has fewer than 32 free file descriptors, so the gate `open-files` blocks all cutovers and
            rollbacks of groups.
          fix: Raise the hard limit (`LimitNOFILE=` in the systemd unit, or `ulimit -Hn`) and restart the linking service.
      - alert: TowpathMirrorHalted
        # The alarm of a re-created topic replaces that of its halted partitions.
        expr: towpath_linker_halted_partitions > 0 unless on (family) towpath_linker_alarms{kind="topic_recreated"}
        labels: { severity: page }
        annotations:
          summary: Mirroring has halted for {{ $value }} partitions of {{ $labels.family }}
          description: The link has stopped mirroring one or more partitions, and needs an operator to resume them.
          fix: Run `towpath status {{ $labels.family }}`, which shows the cause and the fix for each partition.
      - alert: TowpathStrays
        expr: towpath_linker_stray_partitions > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: Topics of {{ $labels.family }} have direct writes that exist on only one cluster
          description: >-
            A producer has written directly to the cluster that the link writes to, so the other cluster lacks those records.
          fix: >-
            Find the records with `towpath strays list {{ $labels.family }}`, change the producer's `bootstrap.servers`, then
            run `towpath strays copy {{ $labels.family }}`.
      - alert: TowpathKeysReordered
        expr: towpath_linker_key_order_alarms > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Keys of {{ $labels.family }} were written on both clusters at the same time
          description: The clusters have the records of these keys in different orders, or a compacted topic may keep an older value.
          fix: Finish the producers' redeploy. `towpath status {{ $labels.family }}` names the topics.
      - alert: TowpathMirrorLagging
        expr: towpath_linker_lag_ms > 10000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The mirror lag of {{ $labels.family }} is {{ $value | humanize }} ms
          description: The mirror lag of a partition is above 10 seconds.
          fix: >-
            Check the throttle time and the request errors on the migration dashboard. If the link is throttled and the source
            has spare capacity, raise the limit that `towpath status` names.
      - alert: TowpathMirrorNeverCaughtUp
        expr: towpath_linker_lag_ms == -1
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: The mirror of {{ $labels.family }} has not caught up since it started
          description: >-
            At least one partition has never caught up. Producers may be writing faster than the link is allowed to fetch.
          fix: Raise the limit that `towpath status` names, if the source has spare capacity.
      - alert: TowpathSourceErrors
        expr: rate(towpath_linker_source_errors_total[5m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Requests of {{ $labels.family }} to the source keep failing
          description: The link's requests to the source keep failing and are being retried.
          fix: Check the log of the linking service for the errors that the source returns.
      - alert: TowpathTargetErrors
        expr: rate(towpath_linker_target_errors_total[5m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Requests of {{ $labels.family }} to the target keep failing
          description: The link's requests to the target keep failing and are being retried.
          fix: Check the log of the linking service for the errors that the target returns.
      - alert: TowpathDifferencesFound
        expr: towpath_linker_diff_differences > 0
        labels: { severity: page }
        annotations:
          summary: The diff of {{ $labels.family }} found {{ $value }} differences
          description: >-
            Records differ between the source and the target. The gate `diff` blocks the cutover of groups that consume the
            affected topics.
          fix: Run `towpath diff {{ $labels.family }}`, which shows the records that differ.
      - alert: TowpathDiffBehind
        expr: towpath_linker_diff_uncompared_ms > 600000
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The diff of {{ $labels.family }} has not reached the high watermark for {{ $value | humanize }} ms
          description: The diff has not reached the high watermark of a partition for more than 10 minutes.
          fix: >-
            Raise the limit that `towpath status` names. If `towpath_linker_diff_errors_total` is increasing, check the log of the linking
            service.
      - alert: TowpathFreshnessOverBudget
        expr: towpath_linker_freshness_p99_seconds > towpath_linker_freshness_budget_seconds
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Group {{ $labels.group }} of {{ $labels.family }} exceeds its freshness budget
          description: The 99th percentile of the time from an event to the group's last stage is above its budget.
          fix: Run `towpath freshness FAMILY`, which shows the stage that adds the time.
      - alert: TowpathFreshnessNotMeasured
        expr: towpath_linker_freshness_problems > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The freshness of {{ $labels.family }} is not fully measured
          description: A probe or a cluster does not respond, or records lack the configured field.
          fix: Run `towpath freshness FAMILY`, which shows the cause and the fix.
      - alert: TowpathTableStopped
        expr: towpath_linker_table_stopped == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: Table {{ $labels.table }} is not being written
          description: A table is halted or stalled. It loses records if the topic's retention deletes them meanwhile.
          fix: Run `towpath table status` for the cause and its fix.
      - alert: TowpathTableBehind
        expr: towpath_linker_table_delay_ms > 900000 unless towpath_linker_table_stopped == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Table {{ $labels.table }} is behind its topic
          description: A table has not caught up with its topic for 30 minutes beyond its commit interval.
          fix: Raise the table's `bandwidth_max` or `limits.table_workers`, or give the service more processors.
      - alert: TowpathTableErasureOverdue
        expr: towpath_linker_table_erasure_overdue == 1
        labels: { severity: page }
        annotations:
          summary: Table {{ $labels.table }} has an overdue erasure
          description: An erasure request is older than the table's `erase.within`.
          fix: Run `towpath table erase TABLE --now`, which reports what blocks the erasure.
      - alert: TowpathTableDiffers
        expr: towpath_linker_table_differs == 1
        labels: { severity: page }
        annotations:
          summary: Table {{ $labels.table }} differs from its topic
          description: The diff found missing, extra, duplicated or altered rows, or a violation of the mask.
          fix: Run `towpath table diff TABLE` for the details, and check whether another program has changed the table.
      - alert: TowpathTableAlarm
        expr: >-
          towpath_linker_table_alarms > 0 unless towpath_linker_table_stopped == 1
          unless towpath_linker_table_erasure_overdue == 1 unless towpath_linker_table_differs == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Table {{ $labels.table }} has an alarm
          description: A table has invalid records, its maintenance or an erasure fails, or a migration has left it behind.
          fix: Run `towpath table status` for the cause and its fix.
  - name: towpath-broker
    rules:
      - alert: TowpathBrokerWalHeld
        expr: towpath_broker_wal_held == 1
        labels: { severity: page }
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write to its write-ahead log and acknowledges no records
          description: The disk of the broker's write-ahead log is full, or its object store is unavailable.
          fix: Free disk space or restore access to the object store. The broker resumes automatically.
      - alert: TowpathBrokerWalStoreLost
        expr: towpath_broker_wal_store_lost == 1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has lost its WAL store"
          description: The broker writes its write-ahead log to the main store instead, so producers wait longer.
          fix: Restore the WAL store, to which the broker returns by itself. If that store is gone for good, change `wal_store`.
      - alert: TowpathBrokerPutBudgetLimitsProducer
        expr: rate(towpath_broker_wal_budget_limited_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: The put budget of {{ $labels.instance }} limits the throughput of a producer
          description: The reserve of the budget is used up, so a producer with a backlog waits for each batching delay.
          fix: Replace the budget with `storage.wal_batching_delay_ms`, or raise the producer's `batch.size`.
      - alert: TowpathBrokerPartitionsOffline
        expr: max by (job) (towpath_broker_cluster_offline_partitions) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions have no serving broker"
          description: The owner of these partitions is down, and no other broker has completed the takeover.
          fix: Run `towpath broker status`, and check the logs of the running brokers for the cause.
      - alert: TowpathBrokerPeerUnreachable
        expr: towpath_broker_cluster_brokers_unreachable > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot reach a broker that is up"
          description: Transactions and transfers that involve both brokers cannot complete.
          fix: Check the network between the brokers, and the advertised address and the credentials of `cluster.listener`.
      - alert: TowpathBrokerWalFileFailed
        expr: increase(towpath_broker_wal_failed_files_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: >-
            {{ $labels.instance }} stopped using a write-ahead log file after an I/O error
          description: >-
            A write or `fdatasync` of the write-ahead log failed within the last hour. Acknowledged records are not affected.
          fix: Replace the disk.
      - alert: TowpathBrokerUploadsBehind
        expr: towpath_broker_unuploaded_bytes > 268435456 and deriv(towpath_broker_unuploaded_bytes[10m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: >-
            {{ $labels.instance }} has {{ $value | humanize1024 }}B that are not uploaded to the object store
          description: >-
            More than 256 MiB are waiting for upload, and the amount is growing. At `storage.unuploaded_bytes_max`, produce
            requests fail with a retriable error.
          fix: Check the availability and the throughput of the object store.
      - alert: TowpathBrokerStoreFailing
        expr: sum by (instance, kind) (rate(towpath_broker_object_failures_total[5m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Object store requests ({{ $labels.kind }}) of {{ $labels.instance }} keep failing
          description: The broker's requests to the object store keep failing.
          fix: Check the status of the object store and the broker's credentials.
      - alert: TowpathBrokerMirrorHalted
        expr: towpath_broker_mirror_partitions_halted > 0
        labels: { severity: page }
        annotations:
          summary: >-
            {{ $labels.instance }} halted {{ $value }} mirror partitions because resent records differ from the stored records
          description: >-
            The link sent records again for offsets that the broker already has, and their contents differ. The broker appends
            nothing more to those partitions.
          fix: Run `towpath status`, which shows the affected partitions and the fix.
      - alert: TowpathBrokerPartitionUncleanable
        expr: towpath_broker_compaction_uncleanable_partitions > 0
        labels: { severity: ticket }
        annotations:
          summary: >-
            {{ $labels.instance }} cannot compact {{ $value }} partitions
          description: Compaction has stopped for a partition because a segment is damaged or too large.
          fix: >-
            The broker's log names the partition and the cause. Repair a damaged object with `towpath broker audit --repair-from`.
            For a large segment, raise `storage.compact_range_bytes_max`, and restart the broker.
      - alert: TowpathBrokerHoldsProducersBack
        expr: sum by (instance, bound) (rate(towpath_broker_appends_held_back_total[5m])) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: >-
            {{ $labels.instance }} throttles producers because {{ $labels.bound }} is behind
          description: The broker throttles producers because the write-ahead log or the object store cannot keep up.
          fix: >-
            Check the latency of the disk and of the object store, or raise `storage.wal_queue_bytes_max` or
            `storage.unuploaded_bytes_max`.
      - alert: TowpathBrokerStoreDamaged
        expr: max by (job) (towpath_broker_damaged_objects) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The object store of {{ $labels.job }} has missing or corrupt objects
          description: >-
            Consumers stop at the offsets of these objects. Damage in an internal topic can also stop groups and transactions.
          fix: Run `towpath broker status`, which names the offsets, and then `towpath broker audit` with `--repair-from`.
      - alert: TowpathBrokerMetadataRepaired
        expr: increase(towpath_broker_metadata_repairs_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: An object of the metadata log of {{ $labels.job }} was missing or corrupt
          description: >-
            A checkpoint has replaced the object, so no metadata is lost. The cause may also have damaged segments.
          fix: Find out what deletes or changes the store's objects with `towpath doctor`, and run `towpath broker audit`.
      - alert: TowpathBrokerBackupStale
        expr: max by (job, destination) (towpath_broker_backup_destination_age_seconds) > 2 * 86400
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The last backup of {{ $labels.job }} in {{ $labels.destination }} is {{ $value | humanizeDuration }} old
          description: >-
            The newest complete backup at a destination is more than two days old. A cluster that has never had a backup does
            not raise this alert.
          fix: Run `towpath broker backup`, and check its schedule. If you no longer use the destination, add `--forget`.
      - alert: TowpathBrokerBackupFailing
        expr: max by (job, destination) (towpath_broker_backup_destination_failing) > 0
        for: 90m
        labels: { severity: ticket }
        annotations:
          summary: The backups of {{ $labels.job }} to {{ $labels.destination }} fail
          description: >-
            The last backup to a destination has failed or was partial, and none has succeeded in the 90 minutes since.
          fix: Run `towpath broker backup` with that destination, and follow its fix.
      - alert: TowpathBrokerJobFailing
        expr: towpath_broker_job_failing_seconds > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The job {{ $labels.task }} of {{ $labels.instance }} keeps failing
          description: >-
            A background job, such as merging or the metadata checkpoint, has failed at every attempt for five minutes or more.
          fix: Run `towpath broker status`, and check the broker's log for the cause.
      - alert: TowpathBrokerDeadBytesOverdue
        expr: max by (job) (towpath_broker_dead_bytes_age_seconds > towpath_broker_dead_bytes_age_max_seconds)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Deleted records have stayed in the object store for {{ $value | humanizeDuration }}
          description: >-
            Deleted, expired or compacted records are still in the object store after `storage.dead_bytes_age_max_ms`.
          fix: Run `towpath broker status`, which shows failing jobs, and whether a broker still needs an upgrade.
      - alert: TowpathBrokerManyAbortedTransactions
        expr: towpath_broker_aborted_transactions > 2500000
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} retains {{ $value | humanize }} aborted transactions"
          description: >-
            A partition with five million aborted transactions cannot move, and is offline while its broker is down.
          fix: Limit the retention of the topics whose producers often abort, or spread them over more brokers.
