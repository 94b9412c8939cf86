//! Keeps a family that has failed over stopped until its source is healthy, and finishes an interrupted failover.

use std::time::Duration;

use tokio::sync::RwLock;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::state::{Entry, FamilyRecord, Linked};
use towpath_linker_mirror::maps::{Both, Maps};
use towpath_plans::alarms::{AlarmKind, FixAction};
use towpath_plans::gates::Risk;
use towpath_plans::transition::{LinkState, ProducersMove};

use super::{AlarmHistory, Supervisor};
use crate::failover::absence::Absence;
use crate::failover::source::{SourceCheck, SourceState};
use crate::failover::switch::Switch;
use crate::family::AbsenceSeen;
use crate::link::restart::lost_store::differing_settings;

/// Nothing waits for this check, and a source that is recovering responds slowly.
const RETURN_RESPONSE_MAX: Duration = Duration::from_secs(10);

/// What the attempts to start a family remember while its source is away.
pub(super) struct SourceWait {
    absence: Absence,
    history: AlarmHistory,
    ledger: Ledger,
}

impl SourceWait {
    pub fn seen(&self) -> AbsenceSeen {
        self.absence.seen.clone()
    }

    /// The running family records the end of the alarms that remain open.
    async fn record_alarms(&mut self, now_ms: i64) {
        self.history.observe(self.absence.seen.alarms.clone(), now_ms);
        if !self.history.unwritten.is_empty()
            && self.ledger.record_signed(None, self.history.unwritten.clone()).await.is_ok()
        {
            self.history.unwritten.clear();
        }
    }
}

impl Supervisor {
    pub(crate) async fn check_source(&self, record: &FamilyRecord, response_max: Duration) -> SourceState {
        let clusters = self.shared_connections();
        let check =
            SourceCheck { clusters: &clusters, reachability: &self.reachability, record, response_max };
        Box::pin(check.run()).await
    }

    /// # Errors
    /// The target does not respond, or its address leads to another cluster.
    pub(crate) async fn connect_target(&self, linked: &Linked) -> Result<Cluster, LinkerError> {
        let plan = &linked.plan;
        let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
        if target.id != linked.target_cluster_id {
            return Err(LinkerError::refused(
                format!("{} is not the cluster that family {} was linked with", plan.target, plan.family),
                "correct its `bootstrap` in the service configuration",
            ));
        }
        Ok(target)
    }

    /// # Errors
    /// The store fails.
    pub(crate) async fn read_maps(&self, linked: &Linked) -> Result<Maps, LinkerError> {
        Ok(Maps::read(self.store.clone(), &linked.stored_name(), &self.env).await?.owned_by(&self.journal))
    }

    /// Returns the record from which the family can start.
    ///
    /// # Errors
    /// The family has failed over, and the switch fails or the source has not returned.
    pub(super) async fn await_return(
        &self,
        record: FamilyRecord,
        turns: &RwLock<()>,
        wait: &mut Option<SourceWait>,
    ) -> Result<FamilyRecord, LinkerError> {
        let Some(failover) = record.pending_failover() else { return Ok(record) };
        let plan = &record.linked.plan;
        if failover.switched_ms.is_none() {
            Box::pin(self.resume_failover(&record)).await?;
        }
        let source = self.check_source(&record, RETURN_RESPONSE_MAX).await;
        if let Some(obstacle) = &source.obstacle {
            let wait = match wait {
                Some(wait) => wait,
                None => wait.insert(Box::pin(self.begin_wait(&record.linked)).await?),
            };
            Box::pin(wait.absence.poll(&record, &source, turns, self.env.now_ms())).await;
            Box::pin(wait.record_alarms(self.env.now_ms())).await;
            return Err(LinkerError::refused(
                format!("it has failed over to {}, and waits for {} ({obstacle})", plan.target, plan.source),
                format!(
                    "restore {}; if it is permanently shut down, run `{}`",
                    plan.source,
                    FixAction::Complete.of(&plan.family).accepting(Risk::SourceLost)
                ),
            ));
        }
        // The start opens the evidence again.
        *wait = None;
        self.families.record_of(&plan.family)
    }

    async fn begin_wait(&self, linked: &Linked) -> Result<SourceWait, LinkerError> {
        let ledger = match self.evidence.last_ledger(&linked.plan.family) {
            Some(ledger) => ledger,
            None => self.evidence.ledger_of(linked).await?,
        };
        let mut open = ledger.with_open_alarms(|open| open.all().to_vec());
        open.retain(|alarm| alarm.kind == AlarmKind::SourceStillServes);
        let mut history = AlarmHistory::default();
        history.observe(open, self.env.now_ms());
        history.unwritten.clear();
        Ok(SourceWait {
            absence: Absence::new(self.journal.clone(), self.shared_connections()),
            history,
            ledger,
        })
    }

    /// The value of [`crate::family::Starting::why`] after a failed attempt to start the family.
    pub(super) fn reason_to_wait(&self, family: &str, error: &LinkerError) -> String {
        let Ok(record) = self.families.record_of(family) else { return error.to_string() };
        let source = &record.linked.plan.source;
        if record.pending_failover().is_some() {
            error.one_line()
        } else if record.link.state != LinkState::Created
            && self.reachability.unreachable().contains_key(source)
        {
            let failover = FixAction::Cutover.of(family).accepting(Risk::SourceLost);
            format!("{}; fix: restore {source}, or fail over with `{failover}`", error.message_and_fix().0)
        } else {
            error.to_string()
        }
    }

    async fn resume_failover(&self, record: &FamilyRecord) -> Result<(), LinkerError> {
        let target = self.connect_target(&record.linked).await?;
        Box::pin(self.claims.claim(&record.linked, &target)).await?;
        let features = TargetFeatures::of(&target.client).await?;
        let maps = self.read_maps(&record.linked).await?;
        maps.claim(&self.journal).await?;
        let ledger = self.evidence.ledger_of(&record.linked).await?;
        let switch = Switch {
            journal: &self.journal,
            ledger: &ledger,
            record,
            target: &target,
            features,
            maps: &maps,
        };
        Box::pin(switch.run(None)).await
    }

    /// Journals the configs in which the clusters differ, as a producer cutover does before it begins. The link would
    /// otherwise take them for changes on the target.
    pub(super) async fn record_settings_left(
        &self,
        mut moved: ProducersMove,
        clusters: Both<&Cluster>,
    ) -> Result<ProducersMove, LinkerError> {
        let settings_left = differing_settings(&moved.topics, clusters).await?;
        if moved.settings_left != settings_left {
            moved.settings_left = settings_left;
            self.journal.append(Entry::Producers(Box::new(moved.clone()))).await?;
        }
        Ok(moved)
    }
}
