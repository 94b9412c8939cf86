//! `--producers` moves the groups that write the family's topics (`writes:`) together with its producers.
//!
//! Every gate of all of them is checked first. Then they go in the order in which each state on the way is one that could last: an
//! application never runs on a side that does not take its output. So a move that is cut off anywhere loses nothing, and the same
//! command ends it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{Route, Verb};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::Running;
use crate::cluster::{TargetKind, offsets};
use crate::error::{LinkerError, Side};

use crate::moves::Mover;
use crate::operation::{Ending, Operation, Request, exit};
use crate::producers::Direct;

impl Running {
    /// Moves the producers, and the groups of applications that are among them.
    pub(super) async fn move_producers(
        &self,
        verb: Verb,
        mut direct: Direct,
        request: &Request,
        operation: &Operation,
    ) -> Result<Ending, LinkerError> {
        let (link, plan) = (&self.link, &self.link.plan);
        let mut groups = plan.move_order();
        groups.retain(|group| plan.is_written_by(group));
        if verb == Verb::Rollback {
            groups.reverse();
        }
        if verb == Verb::Cutover && link.mirror.kind == TargetKind::Bundled {
            direct.declared = self.written_by(&groups).await?;
        }
        let movers = groups.iter().filter_map(|group| self.movers.get(&group.name));
        let movers: Vec<&Arc<Mover>> = movers.filter(|mover| !mover.record().state.is_over()).collect();
        if movers.is_empty() {
            return Ok(self.producers.execute(verb, &direct, request, operation).await);
        }
        let rehearsal = Request { dry_run: true, with_producers: true, ..request.clone() };
        let mut done =
            Ending::done(json!({ "family": plan.family, "dry_run": request.dry_run, "moves": [] }));
        let mut rehearsed = done.clone();
        self.add_producers(&mut rehearsed, verb, &direct, &rehearsal, operation).await;
        add_groups(&mut rehearsed, &movers, verb, &rehearsal, operation).await;
        if request.dry_run || rehearsed.exit_code != exit::DONE {
            return Ok(rehearsed);
        }
        // The bundled broker forwards their output until the others follow.
        if verb == Verb::Cutover && link.mirror.kind == TargetKind::Bundled {
            add_groups(&mut done, &movers, verb, request, operation).await;
            direct.declared = self.written_by(&groups).await?;
            self.add_producers(&mut done, verb, &direct, request, operation).await;
        } else {
            self.add_producers(&mut done, verb, &direct, request, operation).await;
            add_groups(&mut done, &movers, verb, request, operation).await;
        }
        Ok(done)
    }

    /// Before which offsets these groups may have written to the source directly: until they moved.
    async fn written_by(&self, groups: &[&GroupPlan]) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
        let mut written = BTreeMap::new();
        for group in groups {
            let Some(record) = self.movers.get(&group.name).map(|mover| mover.record()) else { continue };
            let ids = self.link.mirror.partitions().into_iter().map(|placed| placed.replicator.id.clone());
            let ids: Vec<_> = ids.filter(|id| group.writes.contains(&id.topic)).collect();
            let has_moved = record.route() == Route::Target && record.share.is_none();
            for (id, first) in
                offsets(&self.link.source.client, Side::Source, &ids, OffsetSpec::At(record.since_ms)).await?
            {
                let known = written.entry(id).or_insert(0);
                *known = if has_moved && first >= 0 { first.max(*known) } else { i64::MAX };
            }
        }
        Ok(written)
    }

    /// Moves the producers if all has gone well so far.
    async fn add_producers(
        &self,
        all: &mut Ending,
        verb: Verb,
        direct: &Direct,
        request: &Request,
        operation: &Operation,
    ) {
        if all.exit_code == exit::DONE {
            let ending = Box::pin(self.producers.execute(verb, direct, request, operation)).await;
            all.outcome["producers"] = ending.outcome["producers"].clone();
            (all.exit_code, all.problem) = (ending.exit_code, ending.problem);
        }
    }
}

/// Moves one group after the other while all goes well.
async fn add_groups(
    all: &mut Ending,
    movers: &[&Arc<Mover>],
    verb: Verb,
    request: &Request,
    operation: &Operation,
) {
    let mut moves: Vec<Value> = Vec::new();
    for mover in movers {
        if all.exit_code == exit::DONE {
            let ending = Box::pin(mover.execute(verb, request, operation)).await;
            moves.push(ending.outcome);
            (all.exit_code, all.problem) = (ending.exit_code, ending.problem);
        }
    }
    all.outcome["moves"] = moves.into();
}
