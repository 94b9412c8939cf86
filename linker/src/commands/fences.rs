//! Lists the fences on the source, and releases a fence that no group needs.

use std::sync::Arc;

use towpath_api::{Outcome, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_plans::transition::GroupMove;

use crate::family::Running;
use crate::service::Service;

impl Running {
    /// A group at the source, with what keeps it from reading there.
    pub fn at_source(&self, record: &GroupMove) -> KafkaGroup {
        let link = &self.link;
        KafkaGroup::new(link.source.client.clone(), link.env.clone(), &record.family, &record.group)
    }
}

impl Service {
    /// Makes a fence member leave that remained at the source. A fence that a group on the target needs is not
    /// released: nothing else keeps a forgotten consumer on the source from reading on.
    ///
    /// # Errors
    /// The family or group is not known, or the group is under way or on the target; nothing has changed.
    pub async fn release_fence(
        self: &Arc<Self>,
        family: &str,
        group: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let mover = running.movers.get(group).ok_or_else(|| {
            LinkerError::refused(
                format!("family {family} has no group {group}"),
                format!("list its groups with `towpath fence list {family}`"),
            )
        })?;
        mover.check_unneeded()?;
        let (mover, asked) = (mover.clone(), request.clone());
        self.spawn("fence-release", &running, Some(group), request.clone(), move |operation| async move {
            mover.release_left_behind(&asked, &operation).await.map(Outcome::FenceRelease)
        })
        .await
    }
}
