//! The last steps of a completed or cancelled link. They do not need the family to run.

use std::time::Duration;

use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::Operation;
use towpath_linker_base::state::{Entry, FamilyRecord, Linked};
use towpath_linker_groups::route::{TargetGroup, check_none_forwarded, held};
use towpath_plans::Side;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::model::GroupPlan;
use towpath_plans::source_watch::{WatchChange, WatchedTopics};
use towpath_plans::transition::{
    GroupMove, GroupState, LinkEvent, LinkRecord, ProducersMove, ProducersState, link_transition,
};

use super::{Supervisor, watch};
use crate::producers::failover::leave_lost_source;
use crate::producers::forget;

/// How long the target of a family that does not run may take to drop the routes of its groups.
const TARGET_MAX: Duration = Duration::from_secs(10);

impl Supervisor {
    /// Journals the end of the link, with its evidence.
    ///
    /// # Errors
    /// The journal or the store fails.
    pub(crate) async fn close_link(
        &self,
        before: &LinkRecord,
        ledger: &Ledger,
        ended: &ProducersMove,
        actor: Option<Actor>,
    ) -> Result<(), LinkerError> {
        let event = LinkEvent::Complete { groups_open: Vec::new() };
        let after = link_transition(before, &event, self.env.now_ms()).map_err(watch::refused)?;
        self.journal.append(Entry::Link(after.clone())).await?;
        let sentence = format!(
            "{} ended the migration: groups and producers are permanently on the target",
            Actor::display_name(&ended.actor)
        );
        ledger
            .record_signed(actor, vec![watch::changed(before, &after, &event), Body::Noted { sentence }])
            .await
    }

    /// Journals that the groups and `topics` of a stopped family are completed, wherever they are.
    /// [`Supervisor::resume_completion`] does the rest. The source is watched unless `watched` is empty.
    ///
    /// # Errors
    /// The journal or the store fails.
    pub(crate) async fn force_completion(
        &self,
        record: &FamilyRecord,
        topics: Vec<String>,
        watched: WatchedTopics,
        ledger: &Ledger,
        actor: &Actor,
        because: &str,
    ) -> Result<(), LinkerError> {
        let (family, since_ms) = (record.linked.plan.family.as_str(), self.env.now_ms());
        let (mut entries, mut changes) = (Vec::new(), Vec::new());
        for name in record.linked.plan.groups.iter().map(|group| group.name.as_str()) {
            let new = GroupMove::new(family, name, since_ms);
            let before = record.groups.get(name).unwrap_or(&new).clone();
            if before.state != GroupState::Completed {
                let after = GroupMove {
                    state: GroupState::Completed,
                    attempt: before.attempt,
                    last: before.last.clone(),
                    actor: actor.name.clone(),
                    because: because.into(),
                    ..new
                };
                changes.extend(Body::of_change(&before, &after));
                entries.push(Entry::Group(Box::new(after)));
            }
        }
        entries.push(Entry::Producers(Box::new(ProducersMove {
            state: ProducersState::Ending,
            since_ms,
            because: because.into(),
            actor: actor.name.clone(),
            topics,
            ..record.producers.clone().unwrap_or_else(|| ProducersMove::new(family))
        })));
        if !watched.is_empty() {
            entries
                .push(Entry::SourceWatch { family: family.to_owned(), change: WatchChange::Begun(watched) });
        }
        self.journal.append(Entry::Together(entries)).await?;
        if !changes.is_empty() {
            ledger.record_signed(Some(actor.clone()), changes).await?;
        }
        Ok(())
    }

    /// Finishes a completion that is journaled but was interrupted. Returns `false` if there is none.
    ///
    /// # Errors
    /// The target does not respond, or the store fails.
    pub(crate) async fn resume_completion(&self, record: &FamilyRecord) -> Result<bool, LinkerError> {
        let Some(ended) = record.producers.as_ref().filter(|moved| moved.state == ProducersState::Ending)
        else {
            return Ok(false);
        };
        let plan = &record.linked.plan;
        let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
        Box::pin(self.claims.claim(&record.linked, &target)).await?;
        Box::pin(leave_lost_source(&target.client, ended)).await?;
        forget(&target.client, ended).await?;
        // The groups still have their routes if they were completed without the source.
        let features = TargetFeatures::of(&target.client).await?;
        for group in &plan.groups {
            TargetGroup::new(target.client.clone(), features, None, &plan.family, group).forget().await?;
        }
        let ledger = self.evidence.ledger_of(&record.linked).await?;
        self.close_link(&record.link, &ledger, ended, None).await?;
        Box::pin(self.claims.release_topics(&target)).await;
        Ok(true)
    }

    /// Drops the routes of the groups at the target, which makes them ordinary groups. When the target does
    /// not respond, the error says what is left to do.
    pub(crate) async fn delete_routes(&self, linked: &Linked, operation: &Operation) -> Result<(), String> {
        let plan = &linked.plan;
        let forget = async {
            let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
            if target.id != linked.target_cluster_id {
                return Err(LinkerError::refused(format!("its cluster id is now {}", target.id), ""));
            }
            Box::pin(self.claims.claim(linked, &target)).await?;
            Box::pin(self.claims.check_no_rival(&plan.family, &target)).await?;
            let features = TargetFeatures::of(&target.client).await?;
            let group = |group: &GroupPlan| {
                TargetGroup::new(target.client.clone(), features, None, &plan.family, group)
            };
            let groups: Vec<TargetGroup> = plan.groups.iter().map(group).collect();
            // Without the route, held consumers would consume on the target in parallel with those on the
            // source.
            for (group, at_target) in plan.groups.iter().zip(&groups) {
                let state = at_target.describe().await?;
                check_none_forwarded(&state)?;
                let held = held(&state);
                if held > 0 {
                    let problem = format!("group {} has {held} held on the target", group.name);
                    return Err(LinkerError::refused(
                        problem,
                        "stop the group's consumers on the target first",
                    ));
                }
            }
            for group in &groups {
                group.forget().await?;
            }
            Ok(())
        };
        let why = match tokio::time::timeout(TARGET_MAX, forget).await {
            Ok(Ok(())) => {
                operation.step(None, "the routes of the family's groups on the target are deleted");
                return Ok(());
            }
            _ if self.claims.is_taken_over(&plan.family) => {
                operation.step(None, "another service owns the family, so the routes of its groups are kept");
                return Ok(());
            }
            Ok(Err(error)) => error.problem().message,
            Err(_) => format!("no response within {} s", TARGET_MAX.as_secs()),
        };
        let sentence = format!(
            "the routes of the groups on the target {} were not deleted ({why}), so consumers may still be held \
             there; when the target is available, link the plan again and cancel it",
            plan.target
        );
        operation.step(None, sentence.clone());
        Err(sentence)
    }
}
