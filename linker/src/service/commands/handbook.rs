//! The facts for `towpath handbook`.

use towpath_api::{Handbook, HandbookCluster};
use towpath_plans::gates::is_internal_topic;
use towpath_plans::model::{FenceMode, Security, StopMode};
use towpath_plans::transition::Route;
use towpath_wire::client::admin::GroupType;

use super::mover_of;
use crate::cluster::Cluster;
use crate::error::{LinkerError, Side};
use crate::groups::members::{self, Members};
use crate::service::{Running, Service};

impl Service {
    /// Describes a group on the side where it consumes. Changes nothing.
    ///
    /// # Errors
    /// The family or group is not known, or the group cannot be described.
    pub async fn handbook(&self, family: &str, group: &str) -> Result<Handbook, LinkerError> {
        let running = self.family(family)?;
        let (side, cluster) = match mover_of(&running, group)?.record().route() {
            Route::Target => (Side::Target, &running.link.target),
            _ => (Side::Source, &running.link.source),
        };
        self.handbook_of(&running, group, members::look(&cluster.client, side, group, &[]).await?)
    }

    /// The same without a request, from the last poll of the group on the source; `None` before the first poll.
    pub fn polled_handbook(&self, running: &Running, group: &str) -> Option<Handbook> {
        self.handbook_of(running, group, running.movers.get(group)?.members()?.source.clone()).ok()
    }

    fn handbook_of(&self, running: &Running, group: &str, members: Members) -> Result<Handbook, LinkerError> {
        let (link, record) = (&running.link, mover_of(running, group)?.record());
        let family = link.family();
        let planned =
            link.plan.group(group).ok_or_else(|| LinkerError::Bug(format!("{group} has no plan")))?;
        let planned = self.record_of(family)?.linked.moved_as(planned);
        let mut client_ids: Vec<String> = members.live.into_iter().map(|member| member.client_id).collect();
        client_ids.retain(|id| *id != link.source.config.client_id);
        client_ids.sort();
        let addresses = |cluster: &Cluster| {
            let registry =
                self.config.clusters.get(&cluster.name).and_then(|config| config.schema_registry.as_ref());
            HandbookCluster {
                name: cluster.name.clone(),
                bootstrap: cluster.config.bootstrap.join(","),
                schema_registry: registry.map(|registry| registry.url.clone()),
            }
        };
        Ok(Handbook {
            family: family.to_owned(),
            group: group.to_owned(),
            state: record.state,
            source: addresses(&link.source),
            target: addresses(&link.target),
            target_is_kafka: !link.mirror.features.keeps_offsets,
            is_streams: members.protocol == "stream"
                || link.mirror.topics().iter().any(|topic| is_internal_topic(group, topic)),
            uses_consumer_protocol: members.group_type == GroupType::Consumer,
            assignor: if client_ids.is_empty() { String::new() } else { members.protocol },
            client_ids,
            is_fenced: planned.held().is_none(),
            stops_at_once: planned.stop == StopMode::AtOnce || planned.fence == FenceMode::Evict,
            pause_max_ms: planned.pause_max_ms,
            is_transactional: !planned.transactional_ids.is_empty(),
            writes: planned.writes,
            copies_security: link.plan.security == Security::Copy,
        })
    }
}
