//! DescribeCluster: cluster id, controller, brokers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::bootstrap::metadata::cluster_operations;
use crate::api::routing::Routing;
use crate::api::topics::OPERATIONS_NOT_REQUESTED;
use crate::client::ClientContext;
use crate::state::BrokerState;

/// `endpoint_type` of brokers (KIP-919); 2 would be KRaft controllers, which this cluster has none of.
const ENDPOINT_BROKERS: i8 = 1;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if version >= 1 && request.endpoint_type != ENDPOINT_BROKERS {
        return DescribeClusterResponse::default()
            .with_error_code(ResponseError::UnsupportedEndpointType.code())
            .with_error_message(Some(StrBytes::from_static_str(
                "this endpoint serves brokers (type 1) only",
            )));
    }
    let image = broker.metadata.image();
    let routing = Routing::new(broker, ctx, &image);
    let brokers = routing.nodes().map(|node| {
        DescribeClusterBroker::default()
            .with_broker_id(node.id)
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    DescribeClusterResponse::default()
        .with_endpoint_type(ENDPOINT_BROKERS)
        .with_cluster_id(StrBytes::from_string(image.cluster_id.clone()))
        .with_controller_id(routing.controller())
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(if request.include_cluster_authorized_operations {
            cluster_operations(&broker.authorizer.access(ctx, "DescribeCluster"))
        } else {
            OPERATIONS_NOT_REQUESTED
        })
}
