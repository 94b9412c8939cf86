//! How long a cluster remembers an idle producer ID, which decides what compaction does with padding.

use kafka_protocol::messages::ApiKey;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{ConfigResource, describe_configs};
use towpath_wire::private::MIRROR_APPEND;

/// Kafka's default of `producer.id.expiration.ms`.
const PRODUCER_EXPIRY_DEFAULT_MS: u64 = 86_400_000;

pub(crate) async fn producer_expiry_ms(cluster: &Client) -> u64 {
    if cluster.supports(MIRROR_APPEND, 0) {
        return PRODUCER_EXPIRY_DEFAULT_MS;
    }
    let brokers: Vec<_> = cluster.brokers().iter().map(|broker| ConfigResource::Broker(broker.id)).collect();
    let described = describe_configs(cluster, &brokers).await.unwrap_or_default();
    let expiries = described.values().flatten().filter_map(|configs| {
        // Before KIP-854, one config covers both kinds of IDs.
        let config =
            configs.get("producer.id.expiration.ms").or(configs.get("transactional.id.expiration.ms"))?;
        config.value.as_ref()?.parse::<u64>().ok()
    });
    // If the brokers hide their configs, their default applies. No API marks KIP-854, but Fetch version 15
    // came after it.
    let has_kip_854 = cluster.supports(ApiKey::Fetch as i16, 15);
    expiries.max().unwrap_or(if has_kip_854 {
        PRODUCER_EXPIRY_DEFAULT_MS
    } else {
        7 * PRODUCER_EXPIRY_DEFAULT_MS
    })
}
