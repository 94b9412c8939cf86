//! The facts for `towpath handbook`.

use std::time::Duration;

use towpath_api::{Handbook, HandbookCluster, ProducerHandbook};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::holder::Holder;
use towpath_linker_groups::members::{self, Members};
use towpath_linker_groups::seats::{Seats, is_seat_member};
use towpath_plans::Plan;
use towpath_plans::gates::{SeatsObserved, UnsupportedGroup, is_internal_topic};
use towpath_plans::model::{FenceMode, Offsets, Security, StopMode};
use towpath_plans::owners::{Client, OwnerAnswer};
use towpath_plans::transition::{GroupState, LinkState, Route};
use towpath_wire::client::admin::{GroupType, list_groups};

use crate::family::{Running, mover_of};
use crate::service::Service;
use crate::status;

const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(1);

fn of_group(mut answers: Vec<OwnerAnswer>, group: &str) -> Vec<OwnerAnswer> {
    answers.retain(|answer| answer.client == Client::Group && answer.name == group);
    answers
}

fn of_producers(mut answers: Vec<OwnerAnswer>) -> Vec<OwnerAnswer> {
    answers.retain(|answer| answer.client == Client::Producers);
    answers
}

impl Service {
    /// Describes a group on the side where it consumes. Changes nothing.
    ///
    /// # Errors
    /// The family or group is not known, or the group cannot be described.
    pub async fn handbook(&self, family: &str, group: &str) -> Result<Handbook, LinkerError> {
        if let Some(handbook) = self.completed_handbook(family, group) {
            return Ok(handbook);
        }
        let running = self.family(family)?;
        let record = mover_of(&running, group)?.record();
        let (side, cluster) = match record.route() {
            Route::Target => (Side::Target, &running.link.target),
            _ => (Side::Source, &running.link.source),
        };
        let mut members = members::describe_group(&cluster.client, side, group, &[]).await?;
        members.live.retain(|member| !is_seat_member(member));
        let mut seats = None;
        if side == Side::Source && Seats::are_required(&members) {
            let at_source = running.at_source(&record);
            seats = Some(at_source.seats.observe(&members, &at_source.partitions(&members).await?).await?);
        }
        let exists = members.exists();
        let mut handbook = self.handbook_of(&running, group, members, seats)?;
        // A service that has just started would only answer that the group has not been observed.
        let _ = tokio::time::timeout(FIRST_POLL_TIMEOUT, mover_of(&running, group)?.first_poll()).await;
        handbook.owners = of_group(status::family(&running).owners, group);
        let history = self.measuring().freshness_history(family, group);
        handbook.freshness = history.map(|history| history.summaries()).unwrap_or_default();
        // Only ListGroups shows a group of another type.
        if !exists {
            let listed =
                list_groups(&cluster.client).await.map_err(LinkerError::cluster(side, "list groups"))?;
            let found = listed
                .into_iter()
                .find(|it| it.group == group && UnsupportedGroup::of(&it.group_type).is_some());
            handbook.unsupported_type = found.map(|it| it.group_type).unwrap_or_default();
            handbook.is_streams |= handbook.unsupported_type == "streams";
        }
        Ok(handbook)
    }

    /// The same without a request and without `owners`, from the last poll of the group on the source; `None` before
    /// the first poll.
    pub fn polled_handbook(&self, running: &Running, group: &str) -> Option<Handbook> {
        self.handbook_of(running, group, running.movers.get(group)?.members()?.source.clone(), None).ok()
    }

    /// # Errors
    /// The family is not known.
    pub fn producer_handbook(&self, family: &str) -> Result<ProducerHandbook, LinkerError> {
        if let Some((plan, owners)) = self.completed_answers(family) {
            let owners = of_producers(owners);
            return Ok(ProducerHandbook {
                family: family.to_owned(),
                topics: owners.iter().map(|answer| answer.name.clone()).collect(),
                owners,
                groups: plan.groups.iter().map(|group| group.name.clone()).collect(),
                source: self.addresses(&plan.source),
                target: self.addresses(&plan.target),
                target_is_kafka: false,
                is_cut_over: true,
                is_completed: true,
                copies_security: plan.security == Security::Copy,
            });
        }
        let running = self.family(family)?;
        let link = &running.link;
        Ok(ProducerHandbook {
            family: family.to_owned(),
            owners: of_producers(status::family(&running).owners),
            topics: Vec::from_iter(link.mirror.topics()),
            groups: link.plan.groups.iter().map(|group| group.name.clone()).collect(),
            source: self.addresses(&link.source.name),
            target: self.addresses(&link.target.name),
            target_is_kafka: !link.mirror.features.forwards_producers,
            is_cut_over: link.mirror.origin() == Side::Target,
            is_completed: false,
            copies_security: link.plan.security == Security::Copy,
        })
    }

    /// A deployment pipeline that tests its answer must continue to work after `complete`.
    fn completed_answers(&self, family: &str) -> Option<(Plan, Vec<OwnerAnswer>)> {
        let plan = self.journal().with(|recorded| {
            let record =
                recorded.families.get(family).filter(|record| record.link.state == LinkState::Completed)?;
            Some(record.linked.plan.clone())
        })?;
        Some((plan, self.ended_family(family, &self.outages())?.owners))
    }

    /// The facts about a move are false or empty, because the group no longer moves.
    fn completed_handbook(&self, family: &str, group: &str) -> Option<Handbook> {
        let (plan, owners) = self.completed_answers(family)?;
        let planned = plan.group(group)?;
        Some(Handbook {
            family: family.to_owned(),
            group: group.to_owned(),
            owners: of_group(owners, group),
            state: GroupState::Completed,
            source: self.addresses(&plan.source),
            target: self.addresses(&plan.target),
            target_is_kafka: false,
            has_identical_offsets: plan.offsets == Offsets::Identical,
            omits_history: false,
            client_ids: Vec::new(),
            assignor: String::new(),
            uses_consumer_protocol: false,
            is_streams: planned.is_streams(),
            is_fenced: false,
            stops_at_once: false,
            pause_max_ms: planned.pause_max_ms,
            writes: planned.writes.clone(),
            is_transactional: !planned.transactional_ids.is_empty(),
            keeps_idle_producers: planned.keep_idle_producers,
            is_memberless: false,
            unsupported_type: String::new(),
            copies_security: plan.security == Security::Copy,
            is_rolling: planned.is_rolling(),
            redeploy: None,
            producer_redeploy: None,
            freshness: Vec::new(),
        })
    }

    fn addresses(&self, cluster: &str) -> HandbookCluster {
        let config = self.config.clusters.get(cluster);
        HandbookCluster {
            name: cluster.to_owned(),
            bootstrap: config.map(|config| config.bootstrap.clone()).unwrap_or_default(),
            schema_registry: config.and_then(|config| Some(config.schema_registry.as_ref()?.url.clone())),
        }
    }

    /// Without `seats`, the brokers are assumed to have the default configs.
    fn handbook_of(
        &self,
        running: &Running,
        group: &str,
        members: Members,
        seats: Option<SeatsObserved>,
    ) -> Result<Handbook, LinkerError> {
        let (link, record) = (&running.link, mover_of(running, group)?.record());
        let family = link.family();
        let planned =
            link.plan.group(group).ok_or_else(|| LinkerError::Bug(format!("{group} has no plan")))?;
        let planned = self.record_of(family)?.linked.moved_as(planned);
        let consumers = members.live.len() as u64;
        let seats =
            seats.unwrap_or(SeatsObserved { is_supported: true, consumers, ..SeatsObserved::default() });
        let lacks_seats = Seats::are_required(&members)
            && record
                .fence
                .as_ref()
                .map_or_else(|| seats.obstacle(&planned).is_some(), |hold| !hold.admits_members());
        let must_leave = match &record.fence {
            Some(hold) => !hold.admits_members(),
            None => !members.live.is_empty() && !Seats::are_required(&members) && !Holder::can_hold(&members),
        };
        let pause_max_ms = match Seats::are_required(&members) {
            true => seats.pause_max_ms(&planned),
            false if members.is_streams() => planned.application_pause_max_ms(),
            false => mover_of(running, group)?.pause_max_ms(),
        };
        let is_memberless =
            members.exists() && members.protocol_type.is_empty() && record.route() == Route::Source;
        let mut client_ids: Vec<String> = members.live.into_iter().map(|member| member.client_id).collect();
        client_ids.retain(|id| *id != link.source.config.client_id);
        client_ids.sort();
        let omits_history =
            link.mirror.partitions().iter().any(|placed| placed.replicator.omitted_from(0).is_some());
        Ok(Handbook {
            family: family.to_owned(),
            group: group.to_owned(),
            owners: Vec::new(),
            state: record.state,
            source: self.addresses(&link.source.name),
            target: self.addresses(&link.target.name),
            target_is_kafka: !link.mirror.features.keeps_offsets,
            has_identical_offsets: link.plan.offsets == Offsets::Identical,
            omits_history,
            is_streams: planned.is_streams()
                || members.protocol == "stream"
                || link.mirror.topics().iter().any(|topic| is_internal_topic(group, topic)),
            uses_consumer_protocol: members.group_type == GroupType::Consumer,
            assignor: if client_ids.is_empty() { String::new() } else { members.protocol },
            client_ids,
            is_fenced: planned.held().is_none() || lacks_seats || must_leave,
            stops_at_once: planned.stop == StopMode::AtOnce || planned.fence == FenceMode::Evict,
            pause_max_ms,
            is_memberless,
            keeps_idle_producers: planned.keep_idle_producers,
            unsupported_type: String::new(),
            is_transactional: !planned.transactional_ids.is_empty(),
            is_rolling: planned.is_rolling(),
            redeploy: mover_of(running, group)?.status().and_then(|status| status.redeploy),
            producer_redeploy: running.producers.redeploy(),
            freshness: Vec::new(),
            writes: planned.writes,
            copies_security: link.plan.security == Security::Copy,
        })
    }
}
