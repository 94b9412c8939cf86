//! Reads the brokers' defaults for retention. The synonyms of a topic config cannot replace these requests,
//! because they need not include `log.retention.hours`.

use towpath_acl::Operation;
use towpath_plans::topics::defaults::RetentionConfigs;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{
    ConfigResource, OPERATIONS_NOT_REPORTED, cluster_operations, describe_configs,
};

/// The defaults of each broker, as far as the cluster reports them.
pub async fn retention_defaults(client: &Client) -> Vec<RetentionConfigs> {
    // A cluster logs each denial, so a request that it would deny is not sent.
    let allowed = cluster_operations(client).await.unwrap_or(OPERATIONS_NOT_REPORTED);
    if allowed != OPERATIONS_NOT_REPORTED && allowed & Operation::DescribeConfigs.bit() == 0 {
        return Vec::new();
    }
    let brokers = Vec::from_iter(client.brokers().iter().map(|broker| ConfigResource::Broker(broker.id)));
    let described = describe_configs(client, &brokers).await.unwrap_or_default();
    let configs = described.into_values().map(Result::unwrap_or_default);
    configs.map(|configs| RetentionConfigs::of_broker(|name| configs.get(name)?.value.clone())).collect()
}
