//! Peer: the requests between the brokers of a cluster. A private API of Towpath.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tokio::sync::oneshot;

use super::fronts;
use super::link_topics::{failover, owners, returning};
use crate::api::admin::create_topics::adopt::empty_partitions;
use crate::api::dispatch::{Call, refuse};
use crate::api::records::produce::relayed;
use crate::cluster::{self, Cluster, Envelope, PeerError, PeerRequest, encode_failure, encode_response};
use crate::server::{Answer, CloseReason, Response, head};

/// Each request runs in a task of its own: pipelined requests share WAL writes, and a transfer outlives its
/// requester.
pub fn start(call: Call, frame: Bytes) -> BoxFuture<'static, Answer> {
    let Some(cluster) = call.broker.cluster.clone() else {
        return ready(refuse(&call, &"this broker is not in a cluster")).boxed();
    };
    let correlation_id = call.head.correlation_id;
    let respond = move |body| Answer::Send(Response::frame(head(correlation_id, 0, 0), vec![body]));
    let envelope =
        cluster.authorize(&call.client).and_then(|()| cluster.open(&frame[call.head.body_start..]));
    let envelope = match envelope {
        Ok(envelope) => envelope,
        Err(error) => {
            if matches!(error, PeerError::Misconfigured { .. }) {
                call.broker.refusals.log_request(&call.client, "Peer", 0, &error);
            }
            return ready(respond(encode_failure(error))).boxed();
        }
    };
    // A broker compares its settings with those of the others before it registers.
    if envelope.from.epoch < 0 {
        return ready(respond(encode_response(&cluster.heartbeat()))).boxed();
    }
    if let PeerRequest::Heartbeat(heartbeat) = &envelope.request
        && let Some(Ok(())) = cluster.check_sender(&envelope).now_or_never()
    {
        let response = cluster.respond_to_heartbeat(envelope.from, heartbeat.clone());
        return ready(respond(encode_response(&response))).boxed();
    }
    let (sender, response) = oneshot::channel();
    Arc::clone(&cluster).spawn("a request of another broker", async move {
        let _ = sender.send(handle(&call, &cluster, envelope).await.unwrap_or_else(encode_failure));
    });
    response.map(move |response| response.map_or(Answer::Close(CloseReason::Stopping), respond)).boxed()
}

async fn handle(
    Call { broker, client, .. }: &Call,
    cluster: &Cluster,
    envelope: Envelope,
) -> Result<Bytes, PeerError> {
    cluster.check_sender(&envelope).await?;
    cluster.catch_up(envelope.version).await?;
    if !broker.metadata.image().is_live(envelope.from) {
        return Err(PeerError::Unavailable("the requesting broker has been declared down".to_owned()));
    }
    let response = match envelope.request {
        PeerRequest::Heartbeat(heartbeat) => {
            return Ok(encode_response(&cluster.respond_to_heartbeat(envelope.from, heartbeat)));
        }
        PeerRequest::Loads => return Ok(encode_response(&cluster.partition_loads())),
        PeerRequest::HighWatermarks(topic_ids) => {
            return Ok(encode_response(&broker.partitions.high_watermarks(&topic_ids)));
        }
        PeerRequest::SourceOffsets(results) => {
            return Ok(encode_response(&broker.topic_uses.unknown_groups.exchange(&results)));
        }
        PeerRequest::Commit(entries) => {
            return Ok(encode_response(&cluster.append_in_batch(entries.bytes().unwrap_or_default()).await));
        }
        // A renewal of the lease would prolong the pause, and the controller checks the epoch anyway.
        PeerRequest::BackupCut { attempt, step } => {
            return Ok(encode_response(&crate::backup::cut::respond(broker, attempt, step).await?));
        }
        PeerRequest::Prepare(partitions) => {
            cluster::prepare(broker, cluster, partitions).await;
            encode_response(&())
        }
        PeerRequest::Transfer { owners, reason } => {
            encode_response(&cluster::transfer(broker, cluster, owners.into_iter().collect(), reason).await)
        }
        PeerRequest::LinkWriters(request) => encode_response(&returning::writers(broker, &request)),
        PeerRequest::LinkReport(request) => encode_response(&owners::report(broker, &request)),
        PeerRequest::LinkSettle(topics) => encode_response(&owners::settle(broker, &topics)),
        PeerRequest::LinkFailOver { topics, step } => {
            encode_response(&failover::take_step(broker, &topics, step))
        }
        PeerRequest::TopicUse(request) => encode_response(&broker.topic_uses.report(&request)),
        PeerRequest::FamilyClaims(claims) => {
            broker.forwarding.claimed_by(&claims);
            encode_response(&broker.topic_uses.claim(&claims, None))
        }
        PeerRequest::EmptyPartitions(topic_id) => encode_response(&empty_partitions(broker, topic_id)),
        PeerRequest::Forward(request) => encode_response(&broker.transactions.own_counterpart(request).await),
        PeerRequest::ForwardedGroup(notice) => {
            notice.apply(broker);
            encode_response(&())
        }
        PeerRequest::Zones(request) => {
            cluster.await_transfer().await;
            cluster.await_fresh().await.map_err(|error| PeerError::Unavailable(error.to_string()))?;
            encode_response(&fronts::respond(broker, client, request).await)
        }
        PeerRequest::RelayAppend(request) => {
            encode_response(&relayed::accept(broker, cluster, client, request).boxed().await?)
        }
        PeerRequest::RelayCollect(ticket) => encode_response(&broker.relays.collect(ticket).await),
        PeerRequest::Verify(request) => {
            encode_response(&broker.transactions.check(request).await.map_err(|error| error.code()))
        }
        PeerRequest::WriteMarkers(markers) => {
            encode_response(&broker.transactions.write_markers(markers).await)
        }
        PeerRequest::AbortForMarker { marker, topic, index } => {
            encode_response(&broker.transactions.search_for_marker(marker, &topic, index).await)
        }
    };
    broker.partitions.lease().check().await.map_err(|error| PeerError::Unavailable(error.to_string()))?;
    Ok(response)
}
