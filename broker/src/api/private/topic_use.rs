//! TopicUse: reserves the names of a source's topics, records the owners of families, and collects every
//! broker's evidence about clients. A private API of Towpath.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use towpath_wire::private::{
    FamilyOwner, LinkGroupError, OffsetsQuery, TimedUse, TopicUse, TopicUseRequest, TopicUseResponse,
};

use crate::cluster::PeerRequest;
use crate::state::BrokerState;
use crate::topic_use::agreed_owners;

pub async fn handle(broker: &BrokerState, request: TopicUseRequest) -> TopicUseResponse {
    if let Some(results) = &request.source_offsets {
        let mut offsets_queries = broker.topic_uses.unknown_groups.exchange(results);
        let others =
            broker.call_others::<Vec<OffsetsQuery>>(PeerRequest::SourceOffsets(results.clone())).await;
        offsets_queries.extend(others.into_values().flatten());
        return TopicUseResponse { offsets_queries, ..TopicUseResponse::default() };
    }
    if let Some(claims) = &request.claims {
        broker.forwarding.claimed_by(claims);
        let mut reports = broker.topic_uses.claim(claims, request.family.as_deref());
        let others = broker.call_others::<Vec<FamilyOwner>>(PeerRequest::FamilyClaims(claims.clone())).await;
        reports.extend(others.into_values().flatten());
        if let Some(family) = &request.family {
            reports.retain(|owner| owner.claim.family == *family);
        }
        return TopicUseResponse { owners: agreed_owners(reports), ..TopicUseResponse::default() };
    }
    let mut uses = broker.topic_uses.report(&request);
    let mut others = broker.call_others::<Vec<TimedUse>>(PeerRequest::TopicUse(request.clone())).await;
    let members: Vec<i32> = broker.metadata.image().members().map(|(node_id, _)| node_id).collect();
    for node_id in members {
        let reported = match others.remove(&node_id) {
            Some(reported) => Ok(reported),
            None if node_id == broker.config.node_id => continue,
            None => broker.topic_uses.report_of(node_id, &request).await,
        };
        match reported {
            Ok(reported) => uses.extend(reported),
            Err(problem) => {
                let (code, fix) = (ResponseError::KafkaStorageError.code(), problem.fix());
                let error = Some(LinkGroupError { code, message: problem.message, fix });
                return TopicUseResponse { error, ..TopicUseResponse::default() };
            }
        }
    }
    let mut latest: BTreeMap<TopicUse, i64> = BTreeMap::new();
    for TimedUse { what, age_ms } in uses {
        latest.entry(what).and_modify(|known| *known = age_ms.min(*known)).or_insert(age_ms);
    }
    TopicUseResponse {
        error: None,
        owners: Vec::new(),
        offsets_queries: Vec::new(),
        uses: latest.into_iter().map(|(what, age_ms)| TimedUse { what, age_ms }).collect(),
        forwards_as: broker.forwarding.source(&request.source_cluster_id).ok().and_then(|it| it.principal()),
    }
}
