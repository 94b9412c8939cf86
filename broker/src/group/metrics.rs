//! The coordinator's metrics.

use prometheus::{IntCounter, IntGauge, Opts, Registry};

use super::state::Group;

/// The coordinator's metrics, without their prefix `towpath_broker_`.
#[derive(Clone)]
pub(super) struct GroupMetrics {
    /// `groups`: groups in memory.
    pub groups: IntGauge,
    /// `group_joins_parked`: JoinGroup requests that wait for their response, of held groups too.
    pub joins_parked: IntGauge,
    /// `group_fetches_parked`: OffsetFetch requests of held groups that wait for their response.
    pub fetches_parked: IntGauge,
    /// `offset_commits_total`: offsets committed by clients and links.
    pub commits: IntCounter,
    /// `offsets_expired_total`: committed offsets removed by retention (KIP-211) or with their topic.
    pub expired: IntCounter,
    consumer_groups: IntGauge,
    consumer_members: IntGauge,
    /// `consumer_group_rebalances_total`: target assignments of groups that use the consumer protocol.
    pub consumer_rebalances: IntCounter,
}

/// What one group contributes to the metrics of the consumer protocol; nothing for a classic group.
#[derive(Clone, Copy, Default)]
pub(super) struct ConsumerCounts {
    pub assignment_epoch: Option<i32>,
    pub members: i64,
}

impl ConsumerCounts {
    pub fn of(group: &Group) -> ConsumerCounts {
        group.consumer.as_ref().map_or_else(ConsumerCounts::default, |consumer| ConsumerCounts {
            assignment_epoch: Some(consumer.assignment_epoch()),
            members: consumer.members().len() as i64,
        })
    }
}

impl GroupMetrics {
    pub fn new(registry: &Registry) -> Result<GroupMetrics, prometheus::Error> {
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::with_opts(Opts::new(format!("towpath_broker_{name}"), help))?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        let counter = |name: &str, help: &str| {
            let counter = IntCounter::with_opts(Opts::new(format!("towpath_broker_{name}"), help))?;
            registry.register(Box::new(counter.clone()))?;
            Ok::<_, prometheus::Error>(counter)
        };
        Ok(GroupMetrics {
            groups: gauge("groups", "Number of consumer groups in memory")?,
            joins_parked: gauge(
                "group_joins_parked",
                "Number of JoinGroup requests waiting for a response, including those of held members",
            )?,
            fetches_parked: gauge(
                "group_fetches_parked",
                "Number of OffsetFetch requests of held groups waiting for a response",
            )?,
            commits: counter("offset_commits_total", "Number of offsets committed by clients and links")?,
            expired: counter(
                "offsets_expired_total",
                "Number of committed offsets that expired or were deleted with their topic",
            )?,
            consumer_groups: gauge(
                "consumer_groups",
                "Number of groups that use the consumer protocol (KIP-848)",
            )?,
            consumer_members: gauge(
                "consumer_group_members",
                "Number of members in groups that use the consumer protocol (KIP-848)",
            )?,
            consumer_rebalances: counter(
                "consumer_group_rebalances_total",
                "Number of target assignments computed for groups that use the consumer protocol (KIP-848)",
            )?,
        })
    }

    /// Updates the gauges after a change of one group.
    pub fn count_consumers(&self, before: ConsumerCounts, after: ConsumerCounts) {
        let groups = |counts: ConsumerCounts| i64::from(counts.assignment_epoch.is_some());
        self.consumer_groups.add(groups(after) - groups(before));
        self.consumer_members.add(after.members - before.members);
    }
}
