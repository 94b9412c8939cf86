//! Recognises Kafka Streams applications and transactional producers, and follows their producer IDs to the
//! topics that they write. The gates `streams` and `writes` use the same signs.

use std::collections::{BTreeMap, BTreeSet};

use towpath_acl::Operation::Describe;
use towpath_acl::WILDCARD;
use towpath_linker_mirror::write::padding::is_padding_id;
use towpath_plans::discovery::{InventorySection, StreamsFacts, TopicRole, TransactionFacts};
use towpath_plans::gates::{Resource, is_internal_topic};
use towpath_plans::model::format_count;
use towpath_wire::client::admin::list_transactions;
use towpath_wire::consumer::STREAMS;

use super::Scan;
use super::gaps::{Need, Wildcard};
use super::groups::{Group, Groups};
use super::topics::Topics;
use crate::moves::is_own_topic;

const TRANSACTIONS: Need =
    Need { section: InventorySection::Transactions, what: "transactional IDs", operation: Describe };

/// Sets `streams` and `writes` of each group, and the role of the internal topics.
pub(super) fn recognise(topics: &mut Topics, groups: &mut Groups) {
    let certain = groups.iter().filter(|(_, group)| certain_sign(group).is_some());
    let certain: Vec<String> = certain.map(|(name, _)| name.clone()).collect();
    let written = topics_by_producer(topics);
    for (name, group) in groups.iter_mut().filter(|(_, group)| group.facts.is_consumer()) {
        let mut producers = BTreeSet::from_iter(group.committer);
        let mut internal_topics = Vec::new();
        // An empty or rebalancing group has no assignor. Faust names its changelogs as Kafka Streams does.
        let is_faust = topics.contains_key(&format!("{name}-__assignor-__leader"));
        if (group.facts.assignor.is_none() && !is_faust) || certain_sign(group).is_some() {
            let consumed = group.facts.topics.as_deref().unwrap_or_default();
            let prefixed =
                topics.range_mut(name.clone()..).take_while(|(topic, _)| topic.starts_with(name.as_str()));
            for (topic, state) in prefixed {
                if is_internal_topic(name, topic) && is_own_topic(name, topic, &certain, consumed) {
                    state.facts.role = TopicRole::Streams;
                    producers.extend(state.producers.keys());
                    internal_topics.push(topic.clone());
                }
            }
        }
        let outputs: BTreeSet<&String> =
            producers.iter().filter_map(|id| written.get(id)).flatten().collect();
        group.facts.writes =
            outputs.into_iter().filter(|topic| !internal_topics.contains(topic)).cloned().collect();
        let by_name = (!internal_topics.is_empty()).then_some("the names of its internal topics");
        let sign = certain_sign(group).or(by_name);
        group.facts.streams =
            sign.map(|sign| StreamsFacts { recognised_by: sign.to_owned(), internal_topics });
    }
}

fn certain_sign(group: &Group) -> Option<&'static str> {
    match group.facts.assignor.as_deref() {
        _ if group.facts.group_type == "streams" => Some("its group type"),
        Some(STREAMS) => Some("its assignor"),
        None if group.has_stream_time => Some("the metadata of its committed offsets"),
        _ => None,
    }
}

fn topics_by_producer(topics: &Topics) -> BTreeMap<i64, Vec<String>> {
    let mut written: BTreeMap<i64, Vec<String>> = BTreeMap::new();
    for (name, topic) in topics.iter() {
        topic.producers.keys().for_each(|id| written.entry(*id).or_default().push(name.clone()));
    }
    written
}

impl Scan<'_> {
    /// The producers that the coordinators list, and those that only partitions or commits show. `None` if
    /// there are none and the listing is incomplete.
    pub(super) async fn transactions(
        &mut self,
        topics: &Topics,
        groups: &Groups,
    ) -> Option<Vec<TransactionFacts>> {
        let all = || Resource::TransactionalId(WILDCARD.into());
        self.pace.next("listing transactions", 0, 1).await;
        let (listed, mut is_complete) = match list_transactions(self.client, &[]).await {
            Ok(listed) => (listed, true),
            Err(error) => {
                self.gaps.failed(TRANSACTIONS, Resource::Cluster, &error);
                (Vec::new(), false)
            }
        };
        // ListTransactions omits the IDs that the principal may not describe, and DescribeTransactions denies
        // them.
        if is_complete {
            match self.denied_probes(&Wildcard { all: all(), operation: Describe }).await {
                Ok(0) => {}
                Ok(_) => self.gaps.denied(TRANSACTIONS, all()),
                Err(error) => self.gaps.failed(TRANSACTIONS, all(), &error),
            }
            is_complete = !self.gaps.has(TRANSACTIONS);
        }
        let mut by_id: BTreeMap<i64, TransactionFacts> = BTreeMap::new();
        for listing in listed.into_iter().filter(|listing| !is_padding_id(&listing.transactional_id)) {
            let facts = by_id.entry(listing.producer_id).or_default();
            (facts.transactional_id, facts.state) = (Some(listing.transactional_id), Some(listing.state));
        }
        for (name, topic) in topics.iter() {
            for (id, is_transactional) in &topic.producers {
                if *is_transactional || by_id.contains_key(id) {
                    by_id.entry(*id).or_default().topics.push(name.clone());
                }
            }
        }
        for (name, group) in groups {
            group.committer.into_iter().for_each(|id| by_id.entry(id).or_default().groups.push(name.clone()));
        }
        // With allow.everyone.if.no.acl.found, the probe is allowed although ACLs hide transactional IDs.
        let unnamed = by_id.values().filter(|facts| facts.transactional_id.is_none()).count();
        if is_complete && unnamed > 0 {
            let cause = format!(
                "transactional IDs: the cluster lists none for {}",
                format_count(unnamed, "producer")
            );
            let fix = "grant Describe on the transactional IDs that have ACLs; a producer ID that was replaced needs no action";
            self.gaps.add(TRANSACTIONS.section, cause, fix);
        }
        let all = by_id.into_iter().map(|(producer_id, facts)| TransactionFacts { producer_id, ..facts });
        Some(all.collect::<Vec<_>>()).filter(|all| is_complete || !all.is_empty())
    }
}
