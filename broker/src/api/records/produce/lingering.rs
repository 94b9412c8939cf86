//! Keeps a drained broker running while KafkaJS producers still send to it.
//!
//! Only an error makes KafkaJS refresh its metadata early, and the retry after any error can lose records
//! (see `relayed`). That includes a closed connection. So the broker keeps relaying until the producers'
//! metadata has expired.

use std::time::Duration;

use parking_lot::Mutex;
use towpath_wire::batch::views;

use super::relayed;
use crate::api::dispatch::Call;
use crate::request::produce::ProduceData;
use crate::state::BrokerState;

/// A producer that sends less often than this is unlikely to have a call in flight when its connection
/// closes.
const QUIET_FOR: Duration = Duration::from_secs(5);
/// KafkaJS's default `metadataMaxAge`, and time for the calls in flight.
const LINGER_MAX: Duration = Duration::from_secs(320);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KafkaJs {
    Plain,
    /// Old versions of Sarama send the same header.
    Idempotent,
}

impl KafkaJs {
    pub fn of(call: &Call, request: &ProduceData, frame: &[u8]) -> Option<KafkaJs> {
        if !relayed::applies(&call.broker, &call.client, call.head.api_version) {
            return None;
        }
        let records = request.topics.first()?.partitions.first()?.records.clone()?;
        let batch = views(frame.get(records)?).next()?.ok()?;
        if batch.is_from_kafkajs() {
            return Some(KafkaJs::Plain);
        }
        (batch.producer_id() >= 0 && batch.leader_epoch() == 0).then_some(KafkaJs::Idempotent)
    }
}

/// The time and the client ID of the latest request or response of a KafkaJS producer.
#[derive(Default)]
pub struct KafkaJsActivity(Mutex<Option<(Duration, String)>>);

pub(super) fn record_activity(call: &Call) {
    let activity = (call.broker.env.elapsed(), call.client.client_id.to_string());
    *call.broker.kafkajs_activity.0.lock() = Some(activity);
}

/// Returns at once if this broker has no such producer, or no other broker is up.
pub(crate) async fn await_kafkajs_producers(broker: &BrokerState) {
    let active_client = || {
        let (at, client_id) = broker.kafkajs_activity.0.lock().clone()?;
        let can_relay = !broker.partitions.shared.wal.has_failed()
            && broker.metadata.image().up_brokers().any(|node_id| node_id != broker.config.node_id);
        (can_relay && broker.env.elapsed() < at + QUIET_FOR).then_some(client_id)
    };
    let Some(client_id) = active_client() else { return };
    tracing::info!(
        client_id,
        limit_s = LINGER_MAX.as_secs(),
        "waiting until KafkaJS producers have refreshed their metadata; a lower metadataMaxAge shortens the wait"
    );
    let deadline = broker.env.elapsed() + LINGER_MAX;
    while let Some(client_id) = active_client() {
        if broker.env.elapsed() >= deadline {
            tracing::warn!(
                client_id,
                "stopping although a KafkaJS producer still sends to this broker, so its calls in flight can lose records; \
                 set its metadataMaxAge to at most 5 minutes"
            );
            return;
        }
        broker.env.sleep(CHECK_INTERVAL).await;
    }
}
