//! Converts a group between the classic protocol and the consumer protocol while its members keep their
//! partitions (KIP-848).
//!
//! The first member that uses the consumer protocol upgrades the group. The group is downgraded when only
//! classic members remain. The records of the old group are removed in the batch that writes the new one.

use kafka_protocol::ResponseError;

use super::classic::{Effect, Effects};
use super::consumer::{ConsumerGroup, Context, Rejection, Routing};
use super::records::Record;
use super::state::Group;
use crate::config::{GroupConfig, MigrationPolicy};

impl Group {
    /// Converts the group to the consumer protocol for a joining member with this instance id, unless it uses
    /// that protocol already.
    pub fn upgrade(
        &mut self,
        cx: &Context,
        config: &GroupConfig,
        instance_id: Option<&str>,
        effects: &mut Effects,
    ) -> Result<(), Rejection> {
        if self.consumer.is_some() {
            return Ok(());
        }
        let count = self.classic.members().len();
        let is_enabled = matches!(
            config.consumer_migration_policy,
            MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade
        );
        let obstacle = (count > 0 && !is_enabled)
            .then_some("groups.consumer_migration_policy does not allow it")
            .or(self.classic.upgrade_obstacle());
        if let Some(obstacle) = obstacle {
            // Users know the first words from Apache Kafka.
            let message =
                format!("Cannot upgrade classic group {} to the consumer protocol: {obstacle}", self.name);
            return Err(Rejection::new(ResponseError::GroupIdNotFound, message));
        }
        let replaces = instance_id.is_some()
            && self.classic.members().any(|member| member.instance_id.as_deref() == instance_id);
        if count + usize::from(!replaces) > cx.timing.members_max {
            return Err(ResponseError::GroupMaxSizeReached.into());
        }
        // The client retries after the few seconds in which a link stops the members.
        if self.classic.withdrawn_until_ms().is_some() {
            return Err(ResponseError::CoordinatorLoadInProgress.into());
        }
        self.consumer = Some(ConsumerGroup::from_classic(cx, &self.classic, self.routing()));
        self.classic.hand_over(cx.now, effects);
        if std::mem::take(&mut self.has_classic_record) {
            self.queue(Record::group(&self.name, None));
        }
        Ok(())
    }

    /// Converts the group to the classic protocol if all its members use that protocol. The conversion waits
    /// while a link holds or stops the members, which would otherwise rebalance, and until they all know the
    /// epoch that becomes their generation.
    pub fn downgrade_if_classic(&mut self, cx: &Context, config: &GroupConfig, effects: &mut Effects) {
        let Some(consumer) = &self.consumer else { return };
        let is_enabled = matches!(
            config.consumer_migration_policy,
            MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade
        );
        if is_enabled
            && (1..=config.members_max).contains(&consumer.members().len())
            && !consumer.is_stopped()
            && consumer.has_one_epoch()
        {
            self.downgrade(cx, effects);
        }
    }

    /// Converts the group to the classic protocol, unless a member uses the consumer protocol.
    pub fn downgrade(&mut self, cx: &Context, effects: &mut Effects) {
        let Some(members) = self.consumer.as_ref().and_then(|consumer| consumer.to_classic(&cx.topics))
        else {
            return;
        };
        let Some(consumer) = self.consumer.take() else { return };
        for tombstone in consumer.tombstones() {
            self.queue(Record::consumer(&self.name, &tombstone));
        }
        // The members know the epoch of the last target assignment.
        self.classic.take_over(cx.now, consumer.assignment_epoch(), members);
        self.queue(Record::group(&self.name, self.classic.to_record().as_ref()));
        self.has_classic_record = true;
        // The classic group checks the protocol in the SyncGroup requests that follow these responses.
        for effect in effects.iter_mut() {
            if let Effect::Join(_, response) = effect
                && response.error.is_none()
            {
                response.protocol = self.classic.protocol().map(str::to_owned);
            }
        }
        // The group needs a leader, which watches the topics for new partitions.
        self.classic.reassign(cx.now, effects);
    }

    /// What the route means for a group that uses the consumer protocol.
    pub fn routing(&self) -> Routing {
        Routing {
            is_linked: self.route.is_some(),
            is_held: self.is_held(),
            share: self.share(),
            parks_until_ms: self.classic.parks_until_ms(),
        }
    }
}
