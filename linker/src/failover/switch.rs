//! Applies a failover's journal entry to the target. Every step is safe to repeat.

use futures::future::try_join_all;
use futures::{StreamExt, stream};
use towpath_linker_base::cluster::{Cluster, TargetFeatures, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::failpoint;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_linker_mirror::failover::{map_to_boundary, partition_of, read_last_record};
use towpath_linker_mirror::maps::{Both, Maps, OffsetMapping, incarnation};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::failover::{Boundary, Failover, FailoverChange};
use towpath_plans::transition::{GroupMove, GroupState, MoveKind, ProducersMove};
use towpath_wire::client::admin::OffsetSpec;

use super::decision::{READS_AT_ONCE, source_ends};
use super::entry;
use super::groups::switch_group;
use crate::producers::failover::{SwitchResult, fail_over_producers};

pub(crate) struct Switch<'a> {
    pub journal: &'a Journal,
    pub ledger: &'a Ledger,
    /// With the failover.
    pub record: &'a FamilyRecord,
    pub target: &'a Cluster,
    pub features: TargetFeatures,
    /// This service has claimed them.
    pub maps: &'a Maps,
}

impl Switch<'_> {
    /// # Errors
    /// The target does not respond, or the store fails.
    pub async fn run(&self, actor: Option<Actor>) -> Result<(), LinkerError> {
        let Some(mut failover) = self.record.pending_failover().cloned() else { return Ok(()) };
        let has_new_boundaries = failover.boundaries.iter().any(|boundary| boundary.tail.is_none());
        failpoint::reach(|| "failover:decided".into());
        // The producers come first, because a group's output would otherwise be forwarded to the source.
        if let Some(producers) = &self.record.producers
            && has_new_boundaries
            && self.features.forwards_producers
        {
            self.switch_producers(producers, &mut failover.boundaries).await?;
        }
        failpoint::reach(|| "failover:producers".into());
        let switches = failover
            .groups
            .iter()
            .map(|it| Box::pin(switch_group(self.record, it, self.target, self.features)));
        try_join_all(switches).await?;
        let at_ms = self.target.client.env().now_ms();
        failpoint::reach(|| "failover:groups".into());
        if has_new_boundaries && self.features.keeps_offsets {
            self.map_to_boundaries(&failover.boundaries).await?;
        }
        self.add_last_records(&mut failover.boundaries).await;
        failover.switched_ms = Some(at_ms);
        let changes =
            [FailoverChange::Boundaries(failover.boundaries.clone()), FailoverChange::Switched { at_ms }];
        self.ledger.record_signed(actor, self.evidence(failover)).await?;
        self.journal
            .append_with_others(Entry::Together(changes.map(|it| entry(self.family(), it)).into()))
            .await
    }

    fn family(&self) -> &str {
        &self.record.linked.plan.family
    }

    /// A batch of the stopped mirror may have reached the broker after the decision. The broker then accepts no new
    /// record until the journal has the right boundary.
    async fn switch_producers(
        &self,
        producers: &ProducersMove,
        boundaries: &mut [Boundary],
    ) -> Result<(), LinkerError> {
        let client = &self.target.client;
        let ids = Vec::from_iter(boundaries.iter().map(partition_of));
        let ends = boundaries.iter().map(|it| (partition_of(it), it.target_offset)).collect();
        if fail_over_producers(client, producers, &ends).await? == SwitchResult::Switched {
            return Ok(());
        }
        let ends = offsets(client, Side::Target, &ids, OffsetSpec::LogEnd).await?;
        for boundary in boundaries.iter_mut() {
            if let Some(&end) = ends.get(&partition_of(boundary)) {
                boundary.source_offset = end;
                boundary.target_offset = end;
            }
        }
        let amended = ProducersMove { ends: source_ends(boundaries), ..producers.clone() };
        let change = entry(self.family(), FailoverChange::Boundaries(boundaries.to_vec()));
        self.journal.append(Entry::Together(vec![change, Entry::Producers(Box::new(amended))])).await?;
        match fail_over_producers(client, producers, &ends).await? {
            SwitchResult::Switched => Ok(()),
            SwitchResult::Rejected(problem) => Err(LinkerError::Answer {
                side: Side::Target,
                problem,
                fix: "check the target broker's log".into(),
            }),
        }
    }

    async fn map_to_boundaries(&self, boundaries: &[Boundary]) -> Result<(), LinkerError> {
        for boundary in boundaries {
            let id = partition_of(boundary);
            let Some(topic) = self.record.topics.get(&id.topic) else { continue };
            let topic_ids = incarnation(topic.source_id, topic.target_id);
            // A map of another topic belongs to a cancelled link.
            let known =
                self.maps.get(&id).filter(|known| known.lock().incarnation().target == topic_ids.target);
            let mapping = known
                .unwrap_or_else(|| self.maps.insert(&id, OffsetMapping::new(topic_ids, Both::default())));
            let mapped = map_to_boundary(&self.target.client, boundary, &mapping).await;
            mapped.map_err(LinkerError::cluster(Side::Target, format!("read the end of {id}")))?;
        }
        self.maps.save().await
    }

    /// No client waits for this step. Without a last record, the service compares the target's copy at the return.
    async fn add_last_records(&self, boundaries: &mut [Boundary]) {
        let reads = boundaries.iter_mut().filter(|it| it.tail.is_none()).map(|it| self.add_last_record(it));
        stream::iter(Vec::from_iter(reads)).buffer_unordered(READS_AT_ONCE).collect::<()>().await;
    }

    async fn add_last_record(&self, boundary: &mut Boundary) {
        let id = partition_of(boundary);
        let Some(mapping) = self.maps.get(&id) else { return };
        match read_last_record(&self.target.client, boundary, &mapping).await {
            Ok(last_record) => boundary.last_record = last_record,
            Err(error) => tracing::info!(partition = %id, %error, "cannot read the last mirrored record"),
        }
    }

    fn evidence(&self, failover: Failover) -> Vec<Body> {
        let mut bodies = Vec::new();
        for group in &failover.groups {
            let after = self.record.group(&group.group);
            let state = self.ledger.last_group_state(&group.group).unwrap_or(GroupState::OnSource);
            bodies.extend(Body::of_change(&GroupMove { state, ..after.clone() }, &after));
        }
        if let Some(producers) = &self.record.producers
            && producers.side() == Side::Target
            && self.ledger.producers_side() != Some(Side::Target)
        {
            bodies.push(Body::ProducersChanged {
                attempt: producers.attempt,
                verb: MoveKind::Cutover,
                side: Side::Target,
                because: String::new(),
                ends: source_ends(&failover.boundaries),
                pause_ms: None,
                gates: Vec::new(),
            });
        }
        bodies.push(Body::Failover(Box::new(failover.without_checksums())));
        bodies
    }
}
