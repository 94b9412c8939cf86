# Tests for `promtool test rules`. The group ranker is on the target, and the group features is on the source.
rule_files: [../prometheus/towpath.rules.yaml]
evaluation_interval: 15s
tests:
  - name: An unreachable source fires one alert, which lists the stopped groups and resolves when the outage ends.
    interval: 15s
    input_series:
      - series: towpath_linker_cluster_unreachable_since_timestamp_seconds{cluster="legacy"}
        values: 0x3 30x20 0x3
      - series: towpath_linker_cluster_unreachable_since_timestamp_seconds{cluster="towpath"}
        values: 0x27
      - series: towpath_linker_group_outage{cluster="legacy", family="views", group="features"}
        values: _x4 1x20 stale
      - series: towpath_linker_group_outage{cluster="legacy", family="carts", group="baskets"}
        values: _x4 1x20 stale
      - series: towpath_linker_group_outage{cluster="legacy", family="views", group="ranker"}
        values: _x4 0x20 stale
      # A fence cannot be confirmed while the source is down.
      - series: towpath_linker_group_route{family="views", group="ranker"}
        values: 2x27
      - series: towpath_linker_fence_confirmed_timestamp_seconds{family="views", group="ranker"}
        values: 0 15 30 45x21 375 390 405
    alert_rule_test:
      - { eval_time: 45s, alertname: TowpathClusterUnreachable, exp_alerts: [] }
      - eval_time: 60s
        alertname: TowpathClusterUnreachable
        exp_alerts:
          - exp_labels: { severity: page, cluster: legacy }
            exp_annotations:
              summary: >-
                Cluster legacy has been unreachable since 1970-01-01 00:00:30 +0000 UTC; mirroring has stopped, and these groups
                cannot consume: baskets, features
              description: >-
                The linking service cannot reach a cluster. Mirroring to or from that cluster has stopped, and so have the
                groups that consume from it.
              fix: >-
                Restart the cluster or restore the network path; mirroring and consumption then resume automatically.
                `towpath status` shows the connection error, and how to roll the groups back if a target is permanently lost.
      - { eval_time: 5m, alertname: TowpathFenceNotConfirmed, exp_alerts: [] }
      - { eval_time: 6m30s, alertname: TowpathClusterUnreachable, exp_alerts: [] }
  - name: An unreachable target fires an alert even if no group consumes from it.
    interval: 15s
    input_series:
      - series: towpath_linker_cluster_unreachable_since_timestamp_seconds{cluster="towpath"}
        values: 30x4
    alert_rule_test:
      - eval_time: 60s
        alertname: TowpathClusterUnreachable
        exp_alerts:
          - exp_labels: { severity: page, cluster: towpath }
            exp_annotations:
              summary: Cluster towpath has been unreachable since 1970-01-01 00:00:30 +0000 UTC; mirroring has stopped
              description: >-
                The linking service cannot reach a cluster. Mirroring to or from that cluster has stopped, and so have the
                groups that consume from it.
              fix: >-
                Restart the cluster or restore the network path; mirroring and consumption then resume automatically.
                `towpath status` shows the connection error, and how to roll the groups back if a target is permanently lost.
  - name: An unconfirmed fence fires an alert while the source is reachable.
    interval: 15s
    input_series:
      - series: towpath_linker_fence_confirmed_timestamp_seconds{family="views", group="ranker"}
        values: 0x8
      # Only the target is down, so the source could still confirm the fence.
      - series: towpath_linker_group_outage{cluster="towpath", family="views", group="ranker"}
        values: 1x8
    alert_rule_test:
      - { eval_time: 60s, alertname: TowpathFenceNotConfirmed, exp_alerts: [] }
      - eval_time: 75s
        alertname: TowpathFenceNotConfirmed
        exp_alerts:
          - exp_labels: { severity: page, family: views, group: ranker }
            exp_annotations:
              summary: The fence of group ranker of views has not been confirmed for 1m 15s
              description: >-
                The source has not confirmed a group's fence for more than a minute, although the source is not reported as
                unreachable.
              fix: >-
                Check that the linking service can reach the source. `towpath fence list views` shows the state of the fence.
  - name: A completed group fires no alert, even if the service restarts.
    interval: 1m
    input_series:
      - series: towpath_linker_group_route{family="views", group="ranker"}
        values: 2x9 3x9 _x4 3x200
      - series: towpath_linker_fence_confirmed_timestamp_seconds{family="views", group="ranker"}
        values: 0+60x9 stale
      - series: towpath_linker_way_back_until_timestamp_seconds{family="views", group="ranker"}
        values: 3600x9 stale
    alert_rule_test:
      - { eval_time: 20m, alertname: TowpathFenceNotConfirmed, exp_alerts: [] }
      - { eval_time: 20m, alertname: TowpathFenceMissing, exp_alerts: [] }
      - { eval_time: 23m, alertname: TowpathGroupUnwatched, exp_alerts: [] }
      - { eval_time: 3h, alertname: TowpathGroupUnwatched, exp_alerts: [] }
      - { eval_time: 20m, alertname: TowpathWayBackEnding, exp_alerts: [] }
  - name: A group on the target fires an alert when the service stops.
    interval: 1m
    input_series:
      - series: towpath_linker_group_route{family="views", group="ranker"}
        values: 2x9 stale
    alert_rule_test:
      - { eval_time: 9m, alertname: TowpathGroupUnwatched, exp_alerts: [] }
      - eval_time: 13m
        alertname: TowpathGroupUnwatched
        exp_alerts:
          - exp_labels: { severity: page, family: views, group: ranker }
            exp_annotations:
              summary: Group ranker of views is on the target, and no linking service is renewing its fence
              description: >-
                A group that was on the target within the last two hours is no longer reported. When its fence expires,
                consumers on the source can process records in parallel with those on the target.
              fix: >-
                Start the linking service before the fence expires; the service then adopts the fence. If the service is
                running, `towpath status` shows why the family has not started.
  - name: A shortage of file descriptors fires an alert before they run out.
    interval: 15s
    input_series:
      - series: towpath_linker_open_files_max
        values: 1024x20
      - series: towpath_linker_open_files
        values: 900x4 1000x15
    alert_rule_test:
      - { eval_time: 90s, alertname: TowpathOpenFilesShort, exp_alerts: [] }
      - eval_time: 3m
        alertname: TowpathOpenFilesShort
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: The linking service has only 24 free file descriptors and cannot move groups
              description: >-
                The linking service has fewer than 32 free file descriptors, so the gate `open-files` blocks all cutovers and
                rollbacks of groups.
              fix: Raise the hard limit (`LimitNOFILE=` in the systemd unit, or `ulimit -Hn`) and restart the linking service.
  - name: Freshness over its budget fires an alert, and an idle family does not.
    interval: 1m
    input_series:
      - series: towpath_linker_freshness_budget_seconds{family="views", group="ranker"}
        values: 2x30
      - series: towpath_linker_freshness_p99_seconds{family="views", group="ranker"}
        values: 0x14 5x15
    alert_rule_test:
      - { eval_time: 14m, alertname: TowpathFreshnessOverBudget, exp_alerts: [] }
      - eval_time: 27m
        alertname: TowpathFreshnessOverBudget
        exp_alerts:
          - exp_labels: { severity: ticket, family: views, group: ranker }
            exp_annotations:
              summary: Group ranker of views exceeds its freshness budget
              description: The 99th percentile of the time from an event to the group's last stage is above its budget.
              fix: Run `towpath freshness FAMILY`, which shows the stage that adds the time.
  - name: Partitions that stay offline fire one alert for the cluster, and a takeover fires none.
    interval: 1m
    input_series:
      - series: towpath_broker_cluster_offline_partitions{job="brokers", instance="1"}
        values: 0 8 0 0 8x5
      - series: towpath_broker_cluster_offline_partitions{job="brokers", instance="2"}
        values: 0 8 0 0 8x5
    alert_rule_test:
      - { eval_time: 90s, alertname: TowpathBrokerPartitionsOffline, exp_alerts: [] }
      - eval_time: 6m
        alertname: TowpathBrokerPartitionsOffline
        exp_alerts:
          - exp_labels: { severity: page, job: brokers }
            exp_annotations:
              summary: 8 partitions have no serving broker
              description: The owner of these partitions is down, and no other broker has completed the takeover.
              fix: Run `towpath broker status`, and check the logs of the running brokers for the cause.
  - name: A stopped group fires one alert at once, which does not hide its other alarms.
    interval: 15s
    input_series:
      - series: towpath_linker_group_stopped{family="views", group="ranker"}
        values: 0 1 1 0
      - series: towpath_linker_group_alarms{family="views", group="ranker"}
        values: 0 1 2 0
    promql_expr_test:
      - eval_time: 15s
        expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        exp_samples: [{ labels: '{alertname="TowpathGroupStopped", group="ranker"}', value: 1 }]
      - eval_time: 30s
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - { labels: '{alertname="TowpathGroupAlarm"}', value: 1 }
          - { labels: '{alertname="TowpathGroupStopped"}', value: 1 }
    alert_rule_test:
      - { eval_time: 0s, alertname: TowpathGroupStopped, exp_alerts: [] }
      - { eval_time: 45s, alertname: TowpathGroupStopped, exp_alerts: [] }
  - name: A silent service fires an alert for each group that had forwarded members.
    interval: 15s
    input_series:
      - { series: towpath_linker_active, values: 1x4 stale }
      - { series: 'towpath_linker_group_forwarded_members{family="views", group="features"}', values: 2x4 stale }
      - { series: 'towpath_linker_group_forwarded_members{family="views", group="ranker"}', values: 2 2 0 0 0 stale }
    alert_rule_test:
      - { eval_time: 1m, alertname: TowpathRedeployedGroupStarved, exp_alerts: [] }
      - eval_time: 90s
        alertname: TowpathRedeployedGroupStarved
        exp_alerts:
          - exp_labels: { severity: page, family: views, group: features }
            exp_annotations:
              summary: Redeployed instances of group features of views depend on a silent linking service
              description: >-
                Instances of a group connect through the target, and its linking service exports no metrics. Without the mirror, these
                instances keep their partitions but receive no records.
              fix: Start the linking service, or redeploy the instances with the source's `bootstrap.servers`.
  - name: One silent service among several fires its alerts, and a standby's takeover fires none.
    interval: 1m
    input_series:
      - { series: 'towpath_linker_active{job="east"}', values: 1 1 stale }
      - { series: 'towpath_linker_group_forwarded_members{job="east", family="views", group="ranker"}', values: 2 2 stale }
      - { series: 'towpath_linker_active{job="west", instance="a"}', values: 1 1 stale }
      - { series: 'towpath_linker_group_forwarded_members{job="west", instance="a", family="carts", group="audit"}', values: 2 2 stale }
      - { series: 'towpath_linker_active{job="west", instance="b"}', values: 0 0 1x8 }
    promql_expr_test:
      - expr: count by (alertname, job, group) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TowpathLinkingServiceSilent", job="east"}', value: 1 }
          - { labels: '{alertname="TowpathRedeployedGroupStarved", group="ranker"}', value: 1 }
  - name: A standby that does not take over silences no alert.
    interval: 1m
    input_series:
      - { series: 'towpath_linker_active{job="east", instance="a"}', values: 1 1 stale }
      - { series: 'towpath_linker_group_forwarded_members{job="east", instance="a", family="views", group="ranker"}', values: 2 2 stale }
      - { series: 'towpath_linker_active{job="east", instance="b"}', values: 0x10 }
      - { series: 'towpath_linker_limit_http_requests_max{job="east", instance="b"}', values: 64x10 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TowpathLinkingServiceSilent"}', value: 1 }
          - { labels: '{alertname="TowpathRedeployedGroupStarved"}', value: 1 }
  - name: A halted table fires one alert, and a table with invalid records fires the general one.
    interval: 1m
    input_series:
      - { series: 'towpath_linker_table_stopped{table="a.halted"}', values: 1x20 }
      - { series: 'towpath_linker_table_alarms{table="a.halted"}', values: 1x20 }
      - { series: 'towpath_linker_table_delay_ms{table="a.halted"}', values: 1000000x20 }
      - { series: 'towpath_linker_table_stopped{table="a.invalid"}', values: 0x20 }
      - { series: 'towpath_linker_table_alarms{table="a.invalid"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing", table!=""})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TowpathTableStopped", table="a.halted"}', value: 1 }
          - { labels: '{alertname="TowpathTableAlarm", table="a.invalid"}', value: 1 }
  - name: A critical alarm pages after 15 seconds with its family and kind, until it ends.
    interval: 15s
    input_series:
      - { series: 'towpath_linker_alarms{family="views", kind="open_transaction", severity="critical"}', values: 1x3 stale }
    alert_rule_test:
      - { eval_time: 0s, alertname: TowpathCriticalAlarm, exp_alerts: [] }
      - eval_time: 15s
        alertname: TowpathCriticalAlarm
        exp_alerts:
          - exp_labels: { severity: page, family: views, kind: open_transaction }
            exp_annotations:
              summary: Family views has the critical alarm open_transaction
              description: An application has stopped, or records may be lost or processed twice. The label `kind` names the alarm.
              fix: Run `towpath status views`, which shows the cause and the fix.
      - { eval_time: 75s, alertname: TowpathCriticalAlarm, exp_alerts: [] }
  - name: A warning opens a ticket, and a notice fires nothing.
    interval: 1m
    input_series:
      - { series: 'towpath_linker_alarms{kind="overload", severity="warning"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="views", kind="offsets_differ", severity="notice"}', values: 1x5 }
    alert_rule_test:
      - { eval_time: 1m, alertname: TowpathWarningAlarm, exp_alerts: [] }
      - { eval_time: 3m, alertname: TowpathCriticalAlarm, exp_alerts: [] }
      - eval_time: 3m
        alertname: TowpathWarningAlarm
        exp_alerts:
          - exp_labels: { severity: ticket, kind: overload }
            exp_annotations:
              summary: The linking service has the warning overload
              description: Applications still work, but a move or a rollback is at risk. The label `kind` names the alarm.
              fix: Run `towpath status `, which shows the cause and the fix.
  - name: An outage of the store pages once, and not for each family.
    interval: 1m
    input_series:
      - { series: towpath_linker_active, values: 1x5 }
      - { series: 'towpath_linker_alarms{kind="store_unavailable", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="views", kind="store_unavailable", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="carts", kind="store_unavailable", severity="critical"}', values: 1x5 }
    promql_expr_test:
      - expr: count by (alertname, family, kind) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: [{ labels: '{alertname="TowpathCriticalAlarm", kind="store_unavailable"}', value: 1 }]
  - name: An outage and a rejected login each page once.
    interval: 1m
    input_series:
      - { series: 'towpath_linker_active{job="east"}', values: 1x5 }
      - { series: 'towpath_linker_cluster_unreachable_since_timestamp_seconds{job="east", cluster="legacy"}', values: 30x5 }
      - { series: 'towpath_linker_alarms{job="east", family="views", kind="cluster_unreachable", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_cluster_unreachable_since_timestamp_seconds{job="west", cluster="legacy"}', values: 30x5 }
      - { series: 'towpath_linker_alarms{job="west", family="carts", kind="login_rejected", severity="critical"}', values: 1x5 }
    promql_expr_test:
      - expr: count by (alertname, job, kind) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="TowpathClusterUnreachable", job="east"}', value: 1 }
          - { labels: '{alertname="TowpathCriticalAlarm", job="west", kind="login_rejected"}', value: 1 }
  - name: An alarm that also has a gauge of its own fires one alert. Each family has one cause.
    interval: 1m
    input_series:
      - { series: towpath_linker_active, values: 1x5 }
      - { series: 'towpath_linker_halted_partitions{family="halted"}', values: 3x5 }
      - { series: 'towpath_linker_alarms{family="halted", kind="mirror_halted", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_halted_partitions{family="recreated"}', values: 3x5 }
      - { series: 'towpath_linker_alarms{family="recreated", kind="topic_recreated", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_stray_partitions{family="written"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="written", kind="direct_writes", severity="warning"}', values: 1x5 }
      - { series: 'towpath_linker_stray_partitions{family="starved"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="starved", kind="direct_writes", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_group_alarms{family="expired", group="ranker"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="expired", kind="hold_expired", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="unexplained", kind="starvation", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_group_stopped{family="stopped", group="audit"}', values: 1x5 }
      - { series: 'towpath_linker_group_alarms{family="stopped", group="audit"}', values: 1x5 }
      - { series: 'towpath_linker_alarms{family="stopped", kind="group_stopped", severity="critical"}', values: 1x5 }
      - { series: 'towpath_linker_diff_differences{family="different"}', values: 2x5 }
      - { series: 'towpath_linker_alarms{family="different", kind="differences", severity="critical"}', values: 1x5 }
    promql_expr_test:
      - expr: count by (alertname, family) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="TowpathMirrorHalted", family="halted"}', value: 1 }
          - { labels: '{alertname="TowpathCriticalAlarm", family="recreated"}', value: 1 }
          - { labels: '{alertname="TowpathGroupAlarm", family="expired"}', value: 1 }
          - { labels: '{alertname="TowpathStrays", family="written"}', value: 1 }
          - { labels: '{alertname="TowpathStrays", family="starved"}', value: 1 }
          - { labels: '{alertname="TowpathCriticalAlarm", family="unexplained"}', value: 1 }
          - { labels: '{alertname="TowpathGroupStopped", family="stopped"}', value: 1 }
          - { labels: '{alertname="TowpathDifferencesFound", family="different"}', value: 1 }
  - name: A failing job fires one alert, and overdue dead bytes fire one for the whole cluster. Both resolve.
    interval: 1m
    input_series:
      - { series: 'towpath_broker_job_failing_seconds{job="east", instance="a", task="checkpoint"}', values: 300+60x7 0 }
      - { series: 'towpath_broker_job_failing_seconds{job="east", instance="a", task="merge"}', values: 0x8 }
      - { series: 'towpath_broker_dead_bytes_age_seconds{job="east", instance="a"}', values: 90000x7 80000 }
      - { series: 'towpath_broker_dead_bytes_age_seconds{job="east", instance="b"}', values: 90000x7 80000 }
      - { series: 'towpath_broker_dead_bytes_age_max_seconds{job="east", instance="a"}', values: 86400x8 }
      - { series: 'towpath_broker_dead_bytes_age_max_seconds{job="east", instance="b"}', values: 86400x8 }
    promql_expr_test:
      - expr: count by (alertname, task) (ALERTS{alertstate="firing", job="east"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TowpathBrokerJobFailing", task="checkpoint"}', value: 1 }
          - { labels: '{alertname="TowpathBrokerDeadBytesOverdue"}', value: 1 }
      - expr: ALERTS{job="east"}
        eval_time: 9m
        exp_samples: []
  - name: A lost WAL store fires unless the broker soon returns to it.
    interval: 1m
    input_series:
      - { series: 'towpath_broker_wal_store_lost{job="east", instance="a"}', values: 1x30 }
      - { series: 'towpath_broker_wal_store_lost{job="east", instance="b"}', values: 0x10 1x20 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", job="east"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TowpathBrokerWalStoreLost", instance="a"}', value: 1 }
  - name: A failing destination fires after its second hourly failure, and a repaired metadata log for an hour.
    interval: 1m
    input_series:
      - { series: 'towpath_broker_backup_destination_failing{job="east", destination="far"}', values: 1x100 0x20 }
      - { series: 'towpath_broker_backup_destination_failing{job="east", destination="near"}', values: 1x60 0x60 }
      - { series: 'towpath_broker_metadata_repairs_total{job="east", instance="a"}', values: 0x50 1x70 }
    promql_expr_test:
      - expr: count by (alertname, destination) (ALERTS{alertstate="firing", job="east"})
        eval_time: 95m
        exp_samples:
          - { labels: '{alertname="TowpathBrokerBackupFailing", destination="far"}', value: 1 }
          - { labels: '{alertname="TowpathBrokerMetadataRepaired"}', value: 1 }
      - expr: ALERTS{job="east"}
        eval_time: 119m
        exp_samples: []
  - name: Damage and a stale backup fire once for a cluster, and resolve. A cluster without backups is silent.
    interval: 1m
    input_series:
      - { series: 'towpath_broker_damaged_objects{job="east", instance="a"}', values: 1x7 0 }
      - { series: 'towpath_broker_damaged_objects{job="east", instance="b"}', values: 1x7 0 }
      - { series: 'towpath_broker_backup_destination_age_seconds{job="east", destination="far"}', values: 172801+60x7 30 }
      - { series: 'towpath_broker_backup_destination_age_seconds{job="east", destination="near"}', values: 4x8 }
      - { series: 'towpath_broker_backup_destination_age_seconds{job="west", destination="new"}', values: -1x8 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing", job=~"east|west"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TowpathBrokerStoreDamaged", job="east"}', value: 1 }
          - { labels: '{alertname="TowpathBrokerBackupStale", job="east"}', value: 1 }
      - expr: ALERTS{job=~"east|west"}
        eval_time: 9m
        exp_samples: []
