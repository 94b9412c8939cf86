//! Before a producer rollback, finds the transactional producers that this cluster could not forward
//! afterwards.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use towpath_wire::private::{FORWARDED_ID_INFIX, LinkTopicsRequest};

use crate::cluster::PeerRequest;
use crate::state::BrokerState;

/// A producer without a transaction for this long counts as stopped.
const ACTIVE_MS: i64 = 5 * 60 * 1_000;

/// The active transactional producers that one broker knows, by producer ID.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Writers {
    /// They write to the requested topics.
    returning: BTreeSet<i64>,
    /// They write to this topic, which stays on this cluster.
    staying: BTreeMap<i64, String>,
    transactional_ids: BTreeMap<i64, String>,
    /// How many partitions were searched.
    searched: usize,
}

/// `None` while the coordinator is loading.
pub fn writers(broker: &BrokerState, request: &LinkTopicsRequest) -> Option<Writers> {
    let ids = broker.transactions.list(|id, state| Some((state.producer.id, id.to_owned()))).ok()?;
    let mut found = Writers { transactional_ids: ids.into_iter().collect(), ..Writers::default() };
    let (image, since_ms) = (broker.metadata.image(), broker.env.now_ms() - ACTIVE_MS);
    for topic in image.topics_by_name.values() {
        let stays = topic.link().is_none() && topic.active_link() != Some(&request.link);
        for partition in broker.partitions.owned(&image, &topic.name) {
            found.searched += 1;
            let active = partition.transactional_producers(since_ms).into_iter();
            if stays {
                found.staying.extend(active.map(|id| (id, topic.name.clone())));
            } else if request.topics.contains(&topic.name) {
                found.returning.extend(active);
            }
        }
    }
    Some(found)
}

/// A sentence for each producer that would fail. The error says what could not be checked.
pub(super) async fn stranded(
    broker: &BrokerState,
    request: &LinkTopicsRequest,
) -> Result<Vec<String>, String> {
    let (image, mut all) = (broker.metadata.image(), writers(broker, request).unwrap_or_default());
    let others = broker.call_others::<Option<Writers>>(PeerRequest::LinkWriters(request.clone())).await;
    for other in others.into_values().flatten() {
        all.returning.extend(other.returning);
        all.staying.extend(other.staying);
        all.transactional_ids.extend(other.transactional_ids);
        all.searched += other.searched;
    }
    if all.searched < image.topics_by_name.values().map(|topic| topic.partitions.len()).sum::<usize>() {
        return Err(
            "cannot list the transactional producers, because a partition is not available".to_owned()
        );
    }
    let (mut stranded, mut at_source) = (Vec::new(), Vec::new());
    for (id, name) in &all.transactional_ids {
        match all.staying.get(id) {
            _ if !all.returning.contains(id) => {}
            Some(topic) => stranded.push(format!("{name} also writes to {topic} in transactions")),
            None => at_source.push(format!("{name}{FORWARDED_ID_INFIX}")),
        }
    }
    let source = request.topics.iter().find_map(|name| super::source_of(broker, image.topic(name)?));
    if let Some(source) = source.filter(|_| !at_source.is_empty()) {
        for prefix in source.denied_transactional_ids(at_source).await? {
            stranded
                .push(format!("the source denies the broker Write on the transactional ID prefix {prefix}"));
        }
    }
    Ok(stranded)
}
