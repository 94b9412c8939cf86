//! Which members can be forwarded safely. All others are held, whatever the link has requested.

use std::collections::BTreeSet;

use kafka_protocol::messages::ApiKey;
use towpath_wire::consumer::{PROTOCOL_TYPE, STREAMS, Subscription};
use towpath_wire::private::{ForwardingProblem, ForwardingProblemKind};

use super::Forwarder;
use super::problems::Obstacle;
use super::roster::TRANSACTIONAL_FOR_MS;
use crate::forward::NotForwarded;
use crate::group::classic::{Now, Protocol, State};
use crate::group::state::Group;
use crate::metadata::TopicImage;

const RECHECK_INTERVAL_MS: u64 = 2_000;

/// The topics of a member, or why its kind cannot be forwarded.
pub(super) type Subscribed = Result<BTreeSet<String>, Obstacle>;

pub(super) fn classic_topics(protocol_type: &str, protocols: &[Protocol]) -> Subscribed {
    if protocols.iter().any(|protocol| protocol.name == STREAMS) {
        return Err(Obstacle::Unsupported("run Kafka Streams"));
    }
    let all: Option<Vec<_>> =
        protocols.iter().map(|protocol| Subscription::read(&protocol.metadata)).collect();
    let all =
        all.filter(|_| protocol_type == PROTOCOL_TYPE).ok_or(Obstacle::Unsupported("are not consumers"))?;
    Ok(all.into_iter().flat_map(|subscription| subscription.topics).collect())
}

impl Forwarder<'_> {
    pub(super) fn consumer_topics(&self, names: BTreeSet<String>, regex: Option<&str>) -> Subscribed {
        // The source would match the expression against all its topics, and with the permissions of the
        // broker's user.
        if regex.is_some_and(|regex| !regex.is_empty()) {
            return Err(Obstacle::Unsupported("subscribe by a regular expression of KIP-848"));
        }
        if self
            .source
            .client
            .as_ref()
            .is_some_and(|client| !client.supports(ApiKey::ConsumerGroupHeartbeat as i16, 0))
        {
            return Err(Obstacle::Unsupported("use KIP-848 although the source does not support it"));
        }
        Ok(names)
    }

    /// Whether a link mirrors the topic from the group's source, or writes it back there.
    pub(super) fn is_linked(&self, topic: &TopicImage) -> bool {
        topic.active_link().is_some()
            && topic
                .mirror
                .as_ref()
                .is_some_and(|mirror| mirror.source_cluster_id == self.settings.source_cluster_id)
    }

    pub(super) fn unmirrored<'t>(&self, topics: impl IntoIterator<Item = &'t String>) -> BTreeSet<String> {
        let image = self.broker.metadata.image();
        topics
            .into_iter()
            .filter(|name| !image.topic(name).is_some_and(|topic| self.is_linked(topic)))
            .cloned()
            .collect()
    }

    /// Whether a member with this subscription is forwarded. If not, the reason is reported.
    pub(super) fn may_forward(&self, group: &mut Group, now: Now, subscribed: Subscribed) -> bool {
        if now.mono_ms < group.roster.transactional_until_ms {
            group.roster.transactional_until_ms = now.mono_ms + TRANSACTIONAL_FOR_MS;
        }
        let checked = subscribed.and_then(|topics| self.check(group, now, &topics));
        checked.map_err(|obstacle| group.roster.problems.raise(obstacle, now)).is_ok()
    }

    fn check(&self, group: &Group, now: Now, topics: &BTreeSet<String>) -> Result<(), Obstacle> {
        if matches!(
            self.broker.forwarding.source(&self.settings.source_cluster_id),
            Err(NotForwarded::Unknown)
        ) {
            return Err(Obstacle::UnknownSource);
        }
        if now.mono_ms < group.roster.transactional_until_ms {
            return Err(Obstacle::Unsupported("commit offsets in transactions"));
        }
        let unmirrored = self.unmirrored(topics.iter().chain(&group.roster.foreign_topics));
        if !unmirrored.is_empty() {
            return Err(Obstacle::Unmirrored(unmirrored));
        }
        let shifted = topics & &self.settings.shifted_topics;
        if shifted.is_empty() { Ok(()) } else { Err(Obstacle::Shifted(shifted)) }
    }

    /// Whether this member is held although it could be forwarded by now.
    pub(super) fn may_forward_held(&self, group: &mut Group, now: Now, member_id: &str) -> bool {
        if !group.forwards() {
            return false;
        }
        let subscribed = self.subscription_of(group, member_id);
        let is_admitted = subscribed.is_some_and(|subscribed| self.may_forward(group, now, subscribed));
        if is_admitted {
            group.roster.problems.clear(ForwardingProblemKind::UnmirroredTopics);
        }
        is_admitted
    }

    /// Why a rollback would leave some of the members that consume here held.
    pub(super) fn return_obstacle(&self, group: &Group, now: Now) -> Option<ForwardingProblem> {
        if group.is_held() {
            return None;
        }
        let obstacle = group.member_ids().iter().find_map(|id| {
            self.subscription_of(group, id)?.and_then(|topics| self.check(group, now, &topics)).err()
        });
        obstacle.map(|obstacle| obstacle.into_problem(now.wall_ms))
    }

    /// `None` unless this broker's own coordinator has the member.
    fn subscription_of(&self, group: &Group, member_id: &str) -> Option<Subscribed> {
        match &group.consumer {
            Some(consumer) => consumer.members().get(member_id).map(|member| {
                if member.is_classic() {
                    Ok(member.metadata.topic_names.clone())
                } else {
                    self.consumer_topics(
                        member.metadata.topic_names.clone(),
                        member.metadata.regex.as_deref(),
                    )
                }
            }),
            None => {
                let member = group.classic.members().find(|member| member.id == member_id);
                member.map(|member| {
                    classic_topics(group.protocol_type().unwrap_or_default(), &member.protocols)
                })
            }
        }
    }

    /// Finds out whether the members on the source still subscribe to topics that are not mirrored.
    pub(super) async fn recheck_foreign_topics(&self) {
        let is_due = self.change(|group, now, _| {
            let is_due = group.forwards()
                && !group.roster.foreign_topics.is_empty()
                && group.roster.recheck_ms <= now.mono_ms;
            if is_due {
                group.roster.recheck_ms = now.mono_ms + RECHECK_INTERVAL_MS;
            }
            is_due
        });
        if !is_due {
            return;
        }
        let members = match self.source.describe().await {
            Ok(None) => Vec::new(),
            // A description has no subscriptions during a rebalance.
            Ok(Some(group)) if group.members.is_empty() || group.state == State::Stable.name() => {
                group.members
            }
            Ok(Some(_)) | Err(_) => return,
        };
        self.group.lock().roster.foreign_topics =
            self.unmirrored(members.iter().flat_map(|member| &member.subscribed));
    }
}
