//! Watches the condition of the gate `durability` while producers write to a Kafka target. Until the link has
//! written a record back, only the target's replicas protect it. `complete` checks the condition again on every target.

use std::collections::BTreeMap;

use towpath_api::Request;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::Alarm;
use towpath_plans::gates::{DurabilityObserved, Replication, Risk};
use towpath_plans::model::format_count;
use towpath_plans::transition::MoveKind;

use super::Producers;

const TOPIC_CHECKS_PER_POLL: u32 = 6;

impl Producers {
    pub(crate) fn durability_alarms(&self) -> Vec<Alarm> {
        self.durability_alarms.lock().clone()
    }

    pub(super) async fn accepted_replication(
        &self,
        verb: MoveKind,
        request: &Request,
    ) -> Result<BTreeMap<String, Replication>, LinkerError> {
        if verb == MoveKind::Rollback || !request.allows(Risk::Durability) {
            return Ok(BTreeMap::new());
        }
        Ok(self.observe_durability().await?.target_replication())
    }

    /// The target may have changed since the producer cutover, and a failover passes no gate.
    ///
    /// # Errors
    /// The target is less durable than the source, and than a person has accepted; or a cluster does not respond.
    pub(crate) async fn check_durability(&self, request: &Request) -> Result<(), LinkerError> {
        if request.allows(Risk::Durability) {
            return Ok(());
        }
        let mut observed = self.observe_durability().await?;
        // Replicas that lag catch up without the source.
        observed.disregard_brief_lag(&mut BTreeMap::new(), self.link.env.elapsed());
        let alarms = observed.alarms(&self.record().accepted_replication, &self.durability_alarms());
        let Some((first, others)) = alarms.split_first() else { return Ok(()) };
        let mut problem = first.cause.clone();
        if !others.is_empty() {
            problem += &format!(" (and {})", format_count(others.len(), "more topic"));
        }
        Err(LinkerError::overridable(
            Risk::Durability,
            problem,
            format!("{}; or pass --accept durability", first.fix.text),
        ))
    }

    /// A failed poll keeps the alarms. An outage or a missing permission has its own alarm.
    pub(super) async fn watch_durability(&self) {
        let mirror = &self.link.mirror;
        if !mirror.features.relies_on_replicas {
            return;
        }
        let mut lagging_since = BTreeMap::new();
        loop {
            if mirror.origin() == Side::Source {
                self.durability_alarms.lock().clear();
                lagging_since.clear();
            } else if let Ok(mut observed) = self.observe_durability().await {
                observed.disregard_brief_lag(&mut lagging_since, mirror.env.elapsed());
                let alarms = observed.alarms(&self.record().accepted_replication, &self.durability_alarms());
                *self.durability_alarms.lock() = alarms;
            }
            mirror
                .schedule
                .next(PollKind::Cluster, mirror.schedule.topic_check() * TOPIC_CHECKS_PER_POLL)
                .await;
        }
    }

    async fn observe_durability(&self) -> Result<DurabilityObserved, LinkerError> {
        let topics = Vec::from_iter(self.link.mirror.topics());
        Box::pin(self.link.topic_sync.configs.observe_durability(&topics)).await
    }
}
