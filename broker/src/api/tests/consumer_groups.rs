//! KIP-848 groups through the admin APIs.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::*;

use super::*;
use crate::api::admin::describe_configs::resource::GROUP;

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn join() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_regex(Some(text("orders.*")))
        .with_topic_partitions(Some(Vec::new()))
}

#[tokio::test]
async fn group_configs_are_bounded_and_reach_the_members() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let invalid = ResponseError::InvalidConfig.code();
    for (key, value, code) in [
        ("consumer.heartbeat.interval.ms", "4999", invalid),
        ("consumer.session.timeout.ms", "60001", invalid),
        ("consumer.heartbeat.interval.ms", "7000", 0),
    ] {
        let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let resource =
            AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(text("g"));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource.with_configs(vec![config])]);
        assert_eq!(client.call(1, &request).await.unwrap().responses[0].error_code, code, "{key}={value}");
    }
    assert_eq!(client.call(1, &join()).await.unwrap().heartbeat_interval_ms, 7_000);
    let resource = DescribeConfigsResource::default().with_resource_type(GROUP).with_resource_name(text("g"));
    let described =
        client.call(4, &DescribeConfigsRequest::default().with_resources(vec![resource])).await.unwrap();
    let values: Vec<_> = described.results[0].configs.iter().map(|config| config.value.as_deref()).collect();
    assert_eq!(values, [Some("7000"), Some("45000")]);
    broker.stop().await;
}

#[tokio::test]
async fn a_group_follows_new_topics_and_only_its_own_api_describes_it() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let versions = ApiVersionsRequest::default()
        .with_client_software_name(text("a"))
        .with_client_software_version(text("1"));
    let features = client.call(3, &versions).await.unwrap().finalized_features;
    assert!(
        features
            .iter()
            .any(|feature| (feature.name.as_str(), feature.max_version_level) == ("group.version", 1))
    );

    let joined = client.call(1, &join()).await.unwrap();
    create(&mut client, "orders-eu", 3).await;
    let grown = client.call(1, &join().with_member_epoch(joined.member_epoch)).await.unwrap();
    assert_eq!((grown.member_epoch, grown.assignment.unwrap().topic_partitions.len()), (2, 2));

    let ids = vec![GroupId(text("g")), GroupId(text("none"))];
    let described =
        client.call(1, &ConsumerGroupDescribeRequest::default().with_group_ids(ids.clone())).await;
    let groups = described.unwrap().groups;
    assert_eq!((groups[0].group_state.as_str(), groups[0].assignor_name.as_str()), ("Stable", "uniform"));
    let not_found = ResponseError::GroupIdNotFound.code();
    assert_eq!(groups[1].error_code, not_found);
    for (version, code) in [(5, 0), (6, not_found)] {
        let groups = client
            .call(version, &DescribeGroupsRequest::default().with_groups(ids.clone()))
            .await
            .unwrap()
            .groups;
        assert!(groups.iter().all(|group| (group.error_code, group.group_state.as_str()) == (code, "Dead")));
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_new_topic_is_divided_among_all_members_with_the_expression_in_one_epoch() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let join = |id| join().with_member_id(text(id)).with_subscribed_topic_regex(Some(text("views.*")));
    for id in ["a", "b"] {
        assert_eq!(client.call(1, &join(id)).await.unwrap().error_code, 0);
    }
    create(&mut client, "views", 4).await;
    for (id, epoch) in [("a", 1), ("b", 2)] {
        let response = client.call(1, &join(id).with_member_epoch(epoch)).await.unwrap();
        assert_eq!(
            (response.member_epoch, response.assignment.unwrap().topic_partitions[0].partitions.len()),
            (3, 2)
        );
    }
    broker.stop().await;
}
