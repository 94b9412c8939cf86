//! Renews the holds of a family that cannot start, as while one of its clusters is down. After a hold's expiry, the
//! group would consume on both clusters.
//!
//! This module only sends heartbeats for the members that an earlier process has left in the groups. It neither creates
//! nor removes a hold, which is left to each group's task.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::RwLock;
use tokio::time::timeout;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::Linked;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::transition::{FenceDuty, GroupMove, HoldKind};

use super::Supervisor;
use crate::connections::Clusters;

/// Kafka's default `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// An attempt to start the family waits for the renewals that are in progress.
const RENEWAL_MAX: Duration = Duration::from_secs(10);

/// Towpath's member of one group on one cluster.
enum Hold {
    OnSource(Box<KafkaGroup>),
    OnTarget(TargetGroup),
}

impl Hold {
    async fn renew(&self, record: &GroupMove) -> Result<(), LinkerError> {
        match self {
            Hold::OnTarget(group) => group.renew_earlier_hold(record).await,
            Hold::OnSource(group) => {
                let Some(hold) = &record.fence else { return Ok(()) };
                if record.fence_duty() == FenceDuty::None || hold.kind() == HoldKind::Watch {
                    return Ok(());
                }
                group.set_source_share(record);
                Box::pin(group.heartbeat(hold)).await.map(drop)
            }
        }
    }
}

impl Supervisor {
    /// Never returns. An attempt to start the family may stop a group again, so it takes `turns` for writing, which
    /// suspends the renewals.
    pub(super) async fn keep_renewing_holds(&self, family: &str, turns: &RwLock<()>) {
        // Most families have started by then.
        self.env.sleep(HEARTBEAT).await;
        if let Ok(record) = self.families.record_of(family) {
            let clusters = self.shared_connections();
            let on_each_side = [Side::Source, Side::Target]
                .map(|side| self.renew_on(side, &record.linked, &clusters, turns));
            join_all(on_each_side).await;
        }
        std::future::pending().await
    }

    /// Returns only if Towpath has no members on this side.
    async fn renew_on(&self, side: Side, linked: &Linked, clusters: &Clusters, turns: &RwLock<()>) {
        let family = linked.plan.family.as_str();
        let holds = loop {
            match Box::pin(self.holds_on(side, linked, clusters)).await {
                Ok(holds) => break holds,
                Err(_) => self.env.sleep_until_tick(HEARTBEAT).await,
            }
        };
        while !holds.is_empty() {
            let turn = turns.read().await;
            if self.journal.check_ownership().is_ok() && !self.claims.is_taken_over(family) {
                join_all(holds.iter().map(|(group, hold)| self.renew(family, group, hold))).await;
            }
            drop(turn);
            self.env.sleep_until_tick(HEARTBEAT).await;
        }
    }

    async fn renew(&self, family: &str, group: &str, hold: &Hold) {
        let record = self.journal.with(|recorded| recorded.families.get(family)?.groups.get(group).cloned());
        let record = record.unwrap_or_else(|| GroupMove::new(family, group, self.env.now_ms()));
        if let Ok(Err(error)) = timeout(RENEWAL_MAX, hold.renew(&record)).await {
            tracing::info!(family, group, error = error.one_line(), "cannot renew the hold; retrying");
        }
    }

    /// The holds that the family's groups can have on one side, with the groups' names.
    async fn holds_on(
        &self,
        side: Side,
        linked: &Linked,
        clusters: &Clusters,
    ) -> Result<Vec<(String, Hold)>, LinkerError> {
        let plan = &linked.plan;
        let mut holds = Vec::new();
        if side == Side::Source {
            let Cluster { client, .. } = clusters.find(&plan.source, &linked.source_cluster_id, side).await?;
            for group in &plan.groups {
                let on_source = KafkaGroup::new(client.clone(), self.env.clone(), &plan.family, &group.name);
                holds.push((group.name.clone(), Hold::OnSource(Box::new(on_source))));
            }
            return Ok(holds);
        }
        let Cluster { client, .. } = clusters.find(&plan.target, &linked.target_cluster_id, side).await?;
        let features = TargetFeatures::of(&client).await?;
        if features.routes_groups {
            return Ok(holds);
        }
        for group in &plan.groups {
            let on_target =
                TargetGroup::new(client.clone(), features, None, &plan.family, &linked.moved_as(group));
            holds.push((group.name.clone(), Hold::OnTarget(on_target)));
        }
        Ok(holds)
    }

    /// The connections close when the last family has started.
    pub(super) fn shared_connections(&self) -> Arc<Clusters> {
        let mut shared = self.shared_connections.lock();
        Weak::upgrade(&shared).unwrap_or_else(|| {
            let clusters = Arc::new(Clusters::new(self.config.clone(), self.env.clone()));
            *shared = Arc::downgrade(&clusters);
            clusters
        })
    }
}
