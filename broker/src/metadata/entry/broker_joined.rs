//! A broker of a cluster registers at its start. The first such entry turns the store into a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{BrokerRegistered, Rejection};
use crate::metadata::{Format, Image, Member, MemberState};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerJoined {
    pub broker: BrokerRegistered,
    pub listeners: BTreeMap<String, (String, u16)>,
    pub peer_address: String,
    /// The latest format that the broker can read.
    #[serde(default)]
    pub format: Format,
    /// Random, so that it distinguishes this registration from one in a copy of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Uuid>,
}

impl BrokerJoined {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let node_id = self.broker.node_id;
        // A single broker does not follow the log, so it would not notice a second one.
        if image.cluster.is_none()
            && let Some(single) = image.brokers.keys().find(|other| **other != node_id)
        {
            return Err(Rejection::NotACluster { node_id: *single });
        }
        if image.is_serving(node_id) {
            image.end_holds();
        }
        self.broker.register(image);
        let member = Member {
            state: MemberState::Starting,
            listeners: self.listeners.clone(),
            peer_address: self.peer_address.clone(),
            challenge: None,
            has_stopped: false,
            format: self.format,
            token: self.token,
        };
        Arc::make_mut(image.cluster.get_or_insert_default()).members.insert(node_id, member);
        for topic_id in image.topics_by_id.keys().copied().collect::<Vec<_>>() {
            image.change_topic(topic_id, |topic| {
                for partition in
                    topic.partitions.iter_mut().filter(|partition| partition.is_owned_by(node_id))
                {
                    partition.begin_tenure(node_id);
                }
            });
        }
        Ok(())
    }
}
