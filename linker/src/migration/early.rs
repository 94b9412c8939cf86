//! Cuts the producers over before the last group, if a redeployed service already writes to a Kafka target
//! ([`crate::producers::early`]). The groups on the source would lack its records until their own moves.
//!
//! The groups do not wait for this cutover, because its gates may never pass.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_linker_base::operation::Scope;
use towpath_linker_mirror::idle::schedule::Poll;
use towpath_plans::migration::Until;

use super::ArmedMove;
use super::groups::ArmedGroups;
use crate::family::Running;
use crate::producers::early::has_early_output;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl ArmedMove {
    pub(super) async fn run_group_stage(&self, running: &Arc<Running>, groups: Vec<String>) {
        let stage_ended = CancellationToken::new();
        let names = BTreeSet::from_iter(groups);
        let moving = async {
            ArmedGroups::new(self, running.clone(), Scope::Family).run(&names).await;
            stage_ended.cancel();
        };
        let early = self.cut_over_early(running, &stage_ended);
        tokio::join!(Box::pin(moving), Box::pin(early));
    }

    async fn cut_over_early(&self, running: &Arc<Running>, stage_ended: &CancellationToken) {
        let link = &running.link;
        if link.mirror.features.forwards_producers {
            return;
        }
        let may_move_producers = || self.options().is_some_and(|options| options.until == Until::Producers);
        while !(has_early_output(link) && may_move_producers()) {
            if stage_ended
                .run_until_cancelled(link.mirror.polls.next(Poll::Memory, POLL_INTERVAL))
                .await
                .is_none()
            {
                return;
            }
        }
        let step = format!("a producer already writes to {}, so the producers move early", link.target.name);
        self.operation.step(None, step);
        let writers = link.plan.groups.iter().filter(|group| link.plan.is_written_by(group));
        let writers: BTreeSet<String> = writers.map(|group| group.name.clone()).collect();
        ArmedGroups::early_producers(self, running.clone(), stage_ended.clone()).run(&writers).await;
    }
}
