//! ListGroups, DescribeGroups, ConsumerGroupDescribe, DeleteGroups.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use towpath_wire::consumer::PROTOCOL_TYPE;

use super::classic::{Effects, Now, State};
use super::consumer::ConsumerGroup;
use super::coordinator::{Groups, Inner};
use super::records::Record;
use super::state::Group;

/// The types of groups, as ListGroups v5 names them.
const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";

/// By topic, the committed offset of each partition.
pub type ConsumedOffsets = BTreeMap<String, Vec<(i32, i64)>>;

/// One group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub group: String,
    /// Empty if the group never had members.
    pub protocol_type: String,
    /// The group state, as Kafka's tools print it.
    pub state: &'static str,
    /// `classic`, or `consumer` for KIP-848.
    pub group_type: &'static str,
}

/// One group with its members.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedGroup {
    /// The group state, as Kafka's tools print it.
    pub state: &'static str,
    /// Empty if the group never had members.
    pub protocol_type: String,
    /// The protocol of its generation; empty outside of one.
    pub protocol: String,
    pub members: Vec<DescribedMember>,
}

/// One member of a described group.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedMember {
    pub member_id: String,
    /// `group.instance.id`, if any.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The client's address, as Kafka prints it.
    pub client_host: String,
    /// Its metadata for the protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

impl Groups {
    /// The groups with one of these states and types, compared without case; an empty list stands for all.
    pub fn list(&self, states: &[String], types: &[String]) -> Result<Vec<ListedGroup>, ResponseError> {
        let inner = &self.inner;
        if self.is_loading() {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        let among = |wanted: &[String], name: &str| {
            wanted.is_empty() || wanted.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        let mut groups = Vec::new();
        for group in inner.all() {
            let group = group.lock();
            // A listing does not query the source, so it does not show the rebalances of a forwarded group.
            let (state, protocol_type, uses_consumer_protocol) = if group.has_forwarded_members() {
                (State::Stable.name(), Some(PROTOCOL_TYPE), group.forwards_consumer_protocol())
            } else {
                (group.state_name(), group.protocol_type(), group.consumer.is_some())
            };
            let group_type = if uses_consumer_protocol { CONSUMER } else { CLASSIC };
            if !group.is_dead() && among(states, state) && among(types, group_type) {
                groups.push(ListedGroup {
                    group: group.name.clone(),
                    protocol_type: protocol_type.unwrap_or_default().to_owned(),
                    state,
                    group_type,
                });
            }
        }
        groups.sort_by(|one, other| one.group.cmp(&other.group));
        Ok(groups)
    }

    /// The offsets of each group that consumes on this cluster. Before its cutover, a group has only copies here.
    pub fn consumed_offsets(&self) -> Vec<(String, ConsumedOffsets)> {
        let mut groups = Vec::new();
        for group in self.inner.all() {
            let group = group.lock();
            let mut topics = ConsumedOffsets::new();
            for (topic, partitions) in &group.offsets {
                for (index, record) in partitions {
                    if record.offset >= 0
                        && group.route.as_ref().is_none_or(|route| route.consumes_on_target(*index))
                    {
                        topics.entry(topic.clone()).or_default().push((*index, record.offset));
                    }
                }
            }
            if !topics.is_empty() {
                groups.push((group.name.clone(), topics));
            }
        }
        groups
    }

    /// Reads a group that uses the consumer protocol; `None` if no such group exists.
    pub fn read_consumer_group<T>(
        &self,
        group_id: &str,
        read: impl FnOnce(&ConsumerGroup) -> T,
    ) -> Result<Option<T>, ResponseError> {
        Ok(self.inner.lookup(group_id)?.and_then(|group| group.lock().consumer.as_ref().map(read)))
    }

    /// One classic group; `None` if no such group exists.
    pub fn describe(&self, group_id: &str) -> Result<Option<DescribedGroup>, ResponseError> {
        let Some(group) = self.inner.lookup(group_id)? else { return Ok(None) };
        let group = group.lock();
        if group.consumer.is_some() {
            return Ok(None);
        }
        let classic = &group.classic;
        let protocol = classic.protocol().filter(|_| classic.state() == State::Stable);
        let members = classic.members().map(|member| DescribedMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol.map(|protocol| member.metadata(protocol)).unwrap_or_default(),
            assignment: protocol.map(|_| member.assignment.clone()).unwrap_or_default(),
        });
        Ok(Some(DescribedGroup {
            state: classic.state().name(),
            protocol_type: classic.protocol_type().unwrap_or_default().to_owned(),
            protocol: classic.protocol().unwrap_or_default().to_owned(),
            members: members.collect(),
        }))
    }

    /// Deletes a group without members, and its offsets. The request is rejected while a link owns the group:
    /// the link must forget it first.
    pub async fn delete(&self, group_id: &str) -> Result<(), ResponseError> {
        let group = self.inner.lookup(group_id)?.ok_or(ResponseError::GroupIdNotFound)?;
        let write = self.inner.change(&group, |group, now, effects| {
            if group.is_dead() {
                return Err(ResponseError::GroupIdNotFound);
            }
            if group.route.is_some() {
                return Err(ResponseError::NonEmptyGroup);
            }
            delete(group, &self.inner, now, effects)?;
            Ok(group.pending_write())
        })?;
        // A new group may use the name only once the deletion is durable. Until then the dead group stays;
        // `find` removes it.
        self.inner.await_durable(write).await?;
        let _ = self.inner.find(group_id);
        Ok(())
    }
}

/// Writes the tombstones of a group, then marks it as dead.
pub(super) fn delete(
    group: &mut Group,
    inner: &Inner,
    now: Now,
    _effects: &mut Effects,
) -> Result<(), ResponseError> {
    if !group.is_empty() || group.classic.pending_count() > 0 {
        return Err(ResponseError::NonEmptyGroup);
    }
    let mut records = Vec::new();
    for (topic, partitions) in &group.offsets {
        records.extend(partitions.keys().map(|index| Record::offset(&group.name, topic, *index, None)));
    }
    let pending = group.pending.partitions();
    records.extend(pending.iter().map(|(topic, index)| Record::offset(&group.name, topic, *index, None)));
    if group.has_classic_record {
        records.push(Record::group(&group.name, None));
    }
    let tombstones = group.consumer.iter().flat_map(ConsumerGroup::tombstones);
    records.extend(tombstones.map(|tombstone| Record::consumer(&group.name, &tombstone)));
    if !records.is_empty() {
        group.append(&*inner.backing, &records)?;
    }
    group.offsets.clear();
    group.consumer = None;
    group.classic.delete(now);
    Ok(())
}
