//! The operations that one cluster allows the service. The cluster reports most of them (KIP-430); no request
//! changes anything.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use kafka_protocol::ResponseError;
use towpath_acl::{Operation, ResourceType};
use towpath_linker_base::cluster::OFFSETS_TOPIC;
use towpath_linker_base::cluster::acls::acls_on;
use towpath_linker_base::cluster::permissions::cluster_operations;
use towpath_plans::gates::{Resource, Right, Stage};
use towpath_wire::client::admin::{
    NewTopic, OPERATIONS_NOT_REPORTED, create_topics, group_operations, may_write_transactional_ids,
    topic_operations,
};
use towpath_wire::client::{Capability, Client, ClientError};

use super::{probes, topics_of};

/// Groups in one request: its response lists their members.
const GROUPS_MAX: usize = 100;

/// One bit for each allowed operation, or [`OPERATIONS_NOT_REPORTED`].
type Bits = i32;

pub(super) struct Allowed {
    topics: BTreeMap<String, Bits>,
    groups: BTreeMap<String, Bits>,
    transactional_ids: BTreeMap<String, Bits>,
    cluster: Bits,
    /// Whether the operations on topics and groups were tested one by one. The untested ones count as
    /// allowed.
    is_probed: bool,
}

impl Allowed {
    /// Requests only the resources of `rights`, because a cluster logs each denial. `selected` are the plan's
    /// topics.
    pub async fn request(
        cluster: &Client,
        rights: &[Right],
        selected: &BTreeSet<String>,
    ) -> Result<Allowed, ClientError> {
        let (mut topics, mut groups, mut ids) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for right in rights {
            topics.extend(topics_of(right, selected).into_iter().map(str::to_owned));
            match &right.resource {
                Resource::Group(name) => drop(groups.insert(name.clone())),
                Resource::TransactionalId(id) | Resource::TransactionalIdPrefix(id) => {
                    ids.insert(id.clone());
                }
                _ => {}
            }
        }
        let creates = rights.iter().any(|right| right.operations.contains(&Operation::Create.to_string()));
        let is_on_cluster = rights.iter().any(|right| right.resource == Resource::Cluster);
        let (topics, groups, transactional_ids, on_cluster) = tokio::try_join!(
            on_topics(cluster, topics, creates).boxed(),
            on_groups(cluster, Vec::from_iter(groups)),
            on_transactional_ids(cluster, ids),
            async {
                if is_on_cluster {
                    cluster_operations(cluster).boxed().await
                } else {
                    Ok(OPERATIONS_NOT_REPORTED)
                }
            },
        )?;
        let mut allowed =
            Allowed { topics, groups, transactional_ids, cluster: on_cluster, is_probed: false };
        if !cluster.offers(Capability::AuthorizedOperations) && cluster.offers(Capability::Acls) {
            allowed.probe(cluster, rights, selected).boxed().await?;
        }
        Ok(allowed)
    }

    async fn probe(
        &mut self,
        cluster: &Client,
        rights: &[Right],
        selected: &BTreeSet<String>,
    ) -> Result<(), ClientError> {
        for allowed in self.topics.values_mut().chain(self.groups.values_mut()) {
            *allowed = if *allowed == OPERATIONS_NOT_REPORTED { Bits::MAX } else { *allowed };
        }
        if matches!(acls_on(cluster, (ResourceType::Cluster, "kafka-cluster")).await, Ok(None)) {
            // The cluster has no authorizer.
            self.cluster = Bits::MAX;
            return Ok(());
        }
        self.is_probed = true;
        let names: Vec<String> = self.topics.keys().cloned().collect();
        for (name, topic) in cluster.metadata(&names).await?.topics {
            // Kafka 0.11 reports a topic as unknown to a client that may not describe it.
            if topic.error == Some(ResponseError::UnknownTopicOrPartition) && name == OFFSETS_TOPIC {
                self.topics.insert(name, 0);
            }
        }
        for operation in probes::ON_TOPICS {
            let mut topics = BTreeSet::new();
            for right in rights.iter().filter(|right| right.operations.contains(&operation.to_string())) {
                topics.extend(topics_of(right, selected).into_iter().map(str::to_owned));
            }
            for topic in probes::denied_topics(cluster, operation, Vec::from_iter(topics)).await? {
                self.topics.entry(topic).and_modify(|allowed| *allowed &= !operation.bit());
            }
        }
        for (group, allowed) in &mut self.groups {
            if *allowed != 0 && !probes::may_read_group(cluster, group).await? {
                *allowed &= !Operation::Read.bit();
            }
        }
        Ok(())
    }

    /// The operations of a permission that are not allowed.
    pub fn missing(&self, right: &Right, selected: &BTreeSet<String>) -> BTreeSet<String> {
        // Without Describe, the other operations are unknown. Optional ones are not reported then.
        let allowed = self.of(right, selected).into_iter();
        let known = allowed.filter(|allowed| **allowed != 0 || right.stage != Stage::Optional);
        known.flat_map(|allowed| missing(right, *allowed)).collect()
    }

    /// Whether the cluster has reported the operations on each resource of a permission.
    pub fn is_reported(&self, right: &Right, selected: &BTreeSet<String>) -> bool {
        let is_tested =
            |operation| operation == Operation::Describe || probes::ON_TOPICS.contains(&operation);
        let mut operations = right.operations.iter().filter_map(|name| Operation::from_name(name));
        !self.of(right, selected).contains(&&OPERATIONS_NOT_REPORTED)
            && (!self.is_probed || operations.all(is_tested))
    }

    fn of(&self, right: &Right, selected: &BTreeSet<String>) -> Vec<&Bits> {
        match &right.resource {
            Resource::Topic(_) | Resource::TopicPrefix(_) => {
                topics_of(right, selected).into_iter().filter_map(|topic| self.topics.get(topic)).collect()
            }
            Resource::Group(name) => Vec::from_iter(self.groups.get(name)),
            Resource::TransactionalId(id) | Resource::TransactionalIdPrefix(id) => {
                Vec::from_iter(self.transactional_ids.get(id))
            }
            Resource::Cluster => vec![&self.cluster],
        }
    }
}

/// Create counts as allowed on a topic that exists. `creates`: whether Create matters.
async fn on_topics(
    cluster: &Client,
    names: BTreeSet<String>,
    creates: bool,
) -> Result<BTreeMap<String, Bits>, ClientError> {
    let topics = topic_operations(cluster, names).await?;
    let create = Operation::Create.bit();
    // Create on the cluster also allows a topic, which the topic's operations do not show.
    let doubtful = topics.iter().filter(|(_, topic)| creates && !topic.exists && topic.allowed & create == 0);
    // A topic without partitions is rejected after its authorization, and so uses none of the controller
    // mutation quota.
    let doubtful: Vec<NewTopic> = doubtful.map(|(name, _)| NewTopic::new(name.clone(), 0)).collect();
    let validated =
        if doubtful.is_empty() { BTreeMap::new() } else { create_topics(cluster, &doubtful, true).await? };
    let each = topics.into_iter().map(|(name, topic)| {
        let code =
            validated.get(&name).and_then(|outcome| outcome.as_ref().err()).and_then(ClientError::code);
        let is_denied = matches!(
            code,
            Some(ResponseError::TopicAuthorizationFailed | ResponseError::ClusterAuthorizationFailed)
        );
        if creates && !is_denied && topic.allowed != OPERATIONS_NOT_REPORTED {
            (name, topic.allowed | create)
        } else {
            (name, topic.allowed)
        }
    });
    Ok(each.collect())
}

async fn on_groups(cluster: &Client, groups: Vec<String>) -> Result<BTreeMap<String, Bits>, ClientError> {
    let mut allowed = BTreeMap::new();
    for groups in groups.chunks(GROUPS_MAX) {
        for (name, operations) in group_operations(cluster, groups).await? {
            let operations = match operations {
                Ok(operations) => operations,
                // Not even Describe: looking up its coordinator fails too.
                Err(error) if error.code() == Some(ResponseError::GroupAuthorizationFailed) => 0,
                Err(ClientError::Kafka { api: "DescribeGroups", .. }) => OPERATIONS_NOT_REPORTED,
                Err(error) => return Err(error),
            };
            allowed.insert(name, operations);
        }
    }
    Ok(allowed)
}

async fn on_transactional_ids(
    cluster: &Client,
    ids: BTreeSet<String>,
) -> Result<BTreeMap<String, Bits>, ClientError> {
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let all = Operation::Write.bit() | Operation::Describe.bit();
    let writable = may_write_transactional_ids(cluster, ids).await?;
    Ok(writable.into_iter().map(|(id, may_write)| (id, if may_write { all } else { 0 })).collect())
}

fn missing(right: &Right, allowed: Bits) -> BTreeSet<String> {
    let bit = |name: &str| Operation::from_name(name).map(Operation::bit);
    let granted =
        |name: &String| allowed == OPERATIONS_NOT_REPORTED || bit(name).is_none_or(|bit| allowed & bit != 0);
    right.operations.iter().filter(|name| !granted(name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::access::permissions::tests::right;

    #[test]
    fn only_the_operations_that_are_not_allowed_are_missing() {
        let (read, describe, configs) = (1 << 3, 1 << 8, 1 << 10);
        let named = |allowed| missing(&right(), allowed).into_iter().collect::<Vec<_>>().join(" ");
        assert_eq!(named(read | describe | configs), "");
        assert_eq!(named(read | describe), "DescribeConfigs");
        assert_eq!(named(describe | configs), "Read");
        assert_eq!(named(0), "Describe DescribeConfigs Read");
        assert_eq!(
            named(OPERATIONS_NOT_REPORTED),
            "",
            "a cluster that does not report operations does not forbid them"
        );
    }
}
