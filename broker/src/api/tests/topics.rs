use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request as incremental;
use kafka_protocol::messages::{
    AlterConfigsRequest, BrokerId, CreatePartitionsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    DescribeTopicPartitionsRequest, IncrementalAlterConfigsRequest, MetadataRequest, alter_configs_request,
    create_partitions_request, delete_topics_request, describe_configs_request, describe_configs_response,
    describe_topic_partitions_request, metadata_request,
};

use super::*;
use crate::broker::tests::warnings;
use crate::metadata::config::MIRROR_LINK;

fn topic(topic: &'static str) -> CreatableTopic {
    CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1)
}

fn assigned(brokers: &[i32]) -> Vec<CreatableReplicaAssignment> {
    let brokers = brokers.iter().map(|id| BrokerId(*id)).collect();
    Vec::from([CreatableReplicaAssignment::default().with_partition_index(0).with_broker_ids(brokers)])
}

fn config(key: &'static str, value: &'static str) -> Vec<CreatableTopicConfig> {
    let (key, value) = (StrBytes::from_static_str(key), StrBytes::from_static_str(value));
    Vec::from([CreatableTopicConfig::default().with_name(key).with_value(Some(value))])
}

#[tokio::test]
async fn topics_that_kafka_refuses_are_refused_and_the_others_created() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let by_hand = |brokers: &[i32]| {
        topic("by-hand")
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assigned(brokers))
    };
    let cases = [
        (topic("orders"), Some(ResponseError::TopicAlreadyExists)),
        (topic("a b"), Some(ResponseError::InvalidTopicException)),
        (topic("none").with_num_partitions(0), Some(ResponseError::InvalidPartitions)),
        (topic("nowhere").with_replication_factor(0), Some(ResponseError::InvalidReplicationFactor)),
        (topic("key").with_configs(config("no.such.key", "1")), Some(ResponseError::InvalidConfig)),
        (topic("value").with_configs(config("retention.ms", "soon")), Some(ResponseError::InvalidConfig)),
        (by_hand(&[]), Some(ResponseError::InvalidReplicaAssignment)),
        (by_hand(&[1, 1]), Some(ResponseError::InvalidReplicaAssignment)),
        (by_hand(&[1]).with_num_partitions(1), Some(ResponseError::InvalidRequest)),
        (by_hand(&[1]), None),
        (topic("kept").with_configs(config("retention.ms", "5000")), None),
    ];
    for (topic, expected) in cases {
        let request = CreateTopicsRequest::default().with_topics(Vec::from([topic]));
        let response = client.call(7, &request).await.unwrap();
        let code = response.topics[0].error_code;
        let message = &response.topics[0].error_message;
        assert_eq!(code, expected.map_or(0, |error| error.code()), "{message:?}");
        assert_eq!(message.is_none(), expected.is_none(), "{message:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn more_partitions_than_a_topic_may_have_are_refused_with_the_limit_and_what_to_do() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let request =
        CreateTopicsRequest::default().with_topics(Vec::from([topic("vast").with_num_partitions(10_001)]));
    let created = client.call(7, &request).await.unwrap().topics.remove(0);
    let vast = create_partitions_request::CreatePartitionsTopic::default()
        .with_name(name("orders"))
        .with_count(10_001)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(Vec::from([vast])).with_timeout_ms(1_000);
    let grown = client.call(3, &request).await.unwrap().results.remove(0);
    let refused = [
        ("vast", created.error_code, created.error_message),
        ("orders", grown.error_code, grown.error_message),
    ];
    for (topic, code, message) in refused {
        assert_eq!(code, ResponseError::InvalidPartitions.code());
        let message = message.unwrap();
        assert!(
            message.contains(topic) && message.contains("1 to 10000") && message.contains("; fix: "),
            "{message}"
        );
    }
    broker.stop().await;
}

/// Defaults of Connect request three replicas, and scripts for a larger cluster name its brokers.
#[tokio::test]
async fn more_replicas_than_brokers_read_back_unless_strict() {
    let directory = tempfile::tempdir().unwrap();
    for strict in [false, true] {
        let config = crate::BrokerConfig {
            listen: "127.0.0.1:0".parse().unwrap(),
            data: directory.path().join(strict.to_string()),
            strict_replication_factor: strict,
            ..crate::BrokerConfig::default()
        };
        let broker = Broker::start(config, towpath_env::Env::real()).await.unwrap();
        let mut client = RawClient::connect(&broker).await;
        let assigned = topic("assigned")
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assigned(&[2, 3, 1]));
        let topics = Vec::from([topic("three").with_replication_factor(3), assigned]);
        let response = client.call(7, &CreateTopicsRequest::default().with_topics(topics)).await.unwrap();
        let codes: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
        if strict {
            let refused = [ResponseError::InvalidReplicationFactor, ResponseError::InvalidReplicaAssignment];
            assert_eq!(codes, refused.map(|error| error.code()));
        } else {
            assert_eq!((codes, response.topics[0].replication_factor), (vec![0, 0], 3));
            let metadata = client.call(9, &MetadataRequest::default().with_topics(None)).await.unwrap();
            for topic in &metadata.topics {
                assert_eq!(topic.partitions[0].replica_nodes, [BrokerId(1); 3]);
                assert_eq!(topic.partitions[0].isr_nodes, [BrokerId(1); 3]);
            }
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn validate_only_creates_nothing() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let request = CreateTopicsRequest::default().with_topics(Vec::from([topic("later")]));
    for _ in 0..2 {
        let response = client.call(7, &request.clone().with_validate_only(true)).await.unwrap();
        assert_eq!((response.topics[0].error_code, response.topics[0].num_partitions), (0, 1));
    }
    let twice = request.with_topics(Vec::from([topic("later"), topic("later")]));
    let response = client.call(7, &twice).await.unwrap();
    assert!(response.topics.iter().all(|topic| topic.error_code == ResponseError::InvalidRequest.code()));
    assert!(broker.shared.metadata.image().topic("later").is_none());
    broker.stop().await;
}

#[tokio::test]
async fn a_topic_is_created_automatically_only_if_broker_and_client_allow_it() {
    let directory = tempfile::tempdir().unwrap();
    for (allowed_here, allowed_there) in [(false, true), (true, false), (true, true)] {
        let config = crate::BrokerConfig {
            listen: "127.0.0.1:0".parse().unwrap(),
            data: directory.path().to_owned(),
            auto_create_topics: allowed_here,
            ..crate::BrokerConfig::default()
        };
        let broker = Broker::start(config, towpath_env::Env::real()).await.unwrap();
        let mut client = RawClient::connect(&broker).await;
        let asked = metadata_request::MetadataRequestTopic::default().with_name(Some(name("demand")));
        let request = MetadataRequest::default()
            .with_topics(Some(Vec::from([asked])))
            .with_allow_auto_topic_creation(allowed_there);
        let topic = client.call(9, &request).await.unwrap().topics.remove(0);
        if allowed_here && allowed_there {
            assert_eq!((topic.error_code, topic.partitions.len()), (0, 1))
        } else {
            assert_eq!(topic.error_code, ResponseError::UnknownTopicOrPartition.code())
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn topics_are_deleted_by_name_and_by_id_but_internal_ones_are_not() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    create(&mut client, "__consumer_offsets", 1).await;
    create(&mut client, "other", 1).await;
    let other = broker.shared.metadata.image().topic("other").unwrap().id;
    let state = delete_topics_request::DeleteTopicState::default;
    let cases = [
        (state().with_name(Some(name("orders"))), 0),
        (state().with_name(Some(name("orders"))), ResponseError::UnknownTopicOrPartition.code()),
        (state().with_topic_id(other), 0),
        (state().with_topic_id(other), ResponseError::UnknownTopicId.code()),
        (state().with_name(Some(name("__consumer_offsets"))), ResponseError::InvalidTopicException.code()),
    ];
    for (topic, expected) in cases {
        let request = DeleteTopicsRequest::default().with_topics(Vec::from([topic]));
        let response = client.call(6, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, expected);
    }
    broker.stop().await;
}

#[derive(Clone, Copy)]
pub(super) struct ConfigResource {
    resource_type: i8,
    name: &'static str,
}

impl ConfigResource {
    fn topic(name: &'static str) -> ConfigResource {
        ConfigResource { resource_type: 2, name }
    }

    pub fn broker(name: &'static str) -> ConfigResource {
        ConfigResource { resource_type: 4, name }
    }
}

async fn describe(
    client: &mut RawClient,
    ConfigResource { resource_type, name }: ConfigResource,
) -> Vec<describe_configs_response::DescribeConfigsResourceResult> {
    let resource = describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(StrBytes::from_static_str(name))
        .with_configuration_keys(None);
    let request =
        DescribeConfigsRequest::default().with_include_synonyms(true).with_resources(Vec::from([resource]));
    let mut response = client.call(4, &request).await.unwrap();
    // Kafka leaves the message empty here, not null.
    assert_eq!((response.results[0].error_code, response.results[0].error_message.as_deref()), (0, Some("")));
    response.results.remove(0).configs
}

async fn value(client: &mut RawClient, key: &str) -> Option<String> {
    let configs = describe(client, ConfigResource::topic("orders")).await;
    let found = configs.iter().find(|config| *config.name == *key)?;
    assert_eq!(found.documentation, None, "not requested");
    found.value.as_ref().map(|value| value.to_string())
}

/// Sets (0) or deletes (1) a config; returns the error code.
pub(super) async fn alter(
    client: &mut RawClient,
    ConfigResource { resource_type, name }: ConfigResource,
    key: &'static str,
    operation: i8,
    value: Option<&'static str>,
) -> i16 {
    let config = incremental::AlterableConfig::default()
        .with_name(StrBytes::from_static_str(key))
        .with_config_operation(operation)
        .with_value(value.map(StrBytes::from_static_str));
    let resource = incremental::AlterConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(StrBytes::from_static_str(name))
        .with_configs(Vec::from([config]));
    let request = IncrementalAlterConfigsRequest::default().with_resources(Vec::from([resource]));
    let response = client.call(1, &request).await.unwrap().responses.remove(0);
    assert_eq!(response.error_message.is_none(), response.error_code == 0, "{:?}", response.error_message);
    response.error_code
}

#[tokio::test]
async fn topics_without_a_value_of_their_own_use_that_of_this_broker_or_of_all() {
    let (broker, mut client, directory) = broker_with_orders().await;
    let (all, this, orders) =
        (ConfigResource::broker(""), ConfigResource::broker("1"), ConfigResource::topic("orders"));
    let invalid = ResponseError::InvalidConfig.code();
    assert_eq!(alter(&mut client, all, "num.partitions", 0, Some("3")).await, invalid);
    assert_eq!(alter(&mut client, all, "log.retention.ms", 0, Some("soon")).await, invalid);
    let other = alter(&mut client, ConfigResource::broker("2"), "log.retention.ms", 0, Some("1")).await;
    assert_eq!(other, ResponseError::InvalidRequest.code());
    assert!(describe(&mut client, all).await.is_empty());

    let key = "log.retention.ms";
    let synonym = |name: &str, value: &str, source: i8| (name.to_owned(), value.to_owned(), source);
    let default = synonym(key, "604800000", 5);
    let (of_all, of_this) = (synonym(key, "70000", 3), synonym(key, "80000", 2));
    let own = synonym("retention.ms", "90000", 1);
    let steps = [
        (all, (key, 0, Some("70000")), vec![of_all.clone(), default.clone()]),
        (this, (key, 0, Some("80000")), vec![of_this.clone(), of_all.clone(), default.clone()]),
        (orders, ("retention.ms", 0, Some("90000")), vec![own, of_this, of_all.clone(), default.clone()]),
        (orders, ("retention.ms", 1, None), Vec::new()),
        (this, (key, 1, None), vec![of_all, default]),
    ];
    for (resource, (name, operation, value), expected) in steps {
        assert_eq!(alter(&mut client, resource, name, operation, value).await, 0);
        if expected.is_empty() {
            continue;
        }
        let configs = describe(&mut client, orders).await;
        let shown = configs.iter().find(|config| *config.name == *"retention.ms").unwrap();
        let synonyms = shown
            .synonyms
            .iter()
            .map(|synonym| synonym_of(&synonym.name, synonym.value.as_ref(), synonym.source));
        assert_eq!(synonyms.collect::<Vec<_>>(), expected);
        assert_eq!(synonym_of(&expected[0].0, shown.value.as_ref(), shown.config_source), expected[0]);
        let image = broker.shared.metadata.image();
        let partition = broker.shared.partitions.get(image.topic("orders").unwrap().id, 0).unwrap();
        let effective = partition.view().unwrap().settings.retention_ms.unwrap();
        assert_eq!(effective.to_string(), expected[0].1, "the value that retention uses");
    }
    broker.stop().await;

    let config = crate::BrokerConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        data: directory.path().to_owned(),
        ..crate::BrokerConfig::default()
    };
    let broker = Broker::start(config, towpath_env::Env::real()).await.unwrap();
    let kept = describe(&mut RawClient::connect(&broker).await, all).await;
    let kept: Vec<_> = kept.iter().map(|config| (config.name.as_str(), config.config_source)).collect();
    assert_eq!(kept, [(key, 3)], "after a restart");
    broker.stop().await;
}

fn synonym_of(name: &str, value: Option<&StrBytes>, source: i8) -> (String, String, i8) {
    (name.to_owned(), value.unwrap().to_string(), source)
}

#[tokio::test]
async fn configs_are_set_deleted_appended_to_and_subtracted_from() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let invalid = ResponseError::InvalidConfig.code();
    let cases = [
        (("retention.ms", 0, Some("77")), 0, Some("77")),
        (("retention.ms", 1, None), 0, Some("604800000")),
        (("cleanup.policy", 2, Some("compact")), 0, Some("delete,compact")),
        (("cleanup.policy", 3, Some("delete")), 0, Some("compact")),
        (("retention.ms", 2, Some("1")), invalid, Some("604800000")),
        (("retention.ms", 0, None), invalid, Some("604800000")),
        (("no.such.key", 0, Some("1")), invalid, None),
        (("remote.log.copy.disable", 0, Some("true")), 0, Some("true")),
        (("remote.copy.disable", 0, Some("true")), 0, Some("true")),
        (("message.format.version", 0, Some("2.8")), 0, Some("2.8")),
    ];
    for ((key, operation, set), expected, after) in cases {
        let code = alter(&mut client, ConfigResource::topic("orders"), key, operation, set).await;
        assert_eq!(code, expected, "{key} {operation} {set:?}");
        assert_eq!(value(&mut client, key).await.as_deref(), after, "{key} {operation} {set:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn an_unapplied_compression_is_logged_except_for_mirror_topics() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let (_guard, log) = warnings();
    let zstd = ("compression.type", "zstd");
    create_with(&mut client, "mirrored", 1, &[zstd, (MIRROR_LINK, "views")]).await;
    assert_eq!(alter(&mut client, ConfigResource::topic("mirrored"), zstd.0, 0, Some("lz4")).await, 0);
    let logged = || std::fs::read_to_string(log.path()).unwrap();
    assert_eq!(logged(), "");
    create_with(&mut client, "written", 1, &[zstd]).await;
    assert_eq!(alter(&mut client, ConfigResource::topic("written"), zstd.0, 0, Some("lz4")).await, 0);
    assert_eq!(logged().matches("is not applied").count(), 2, "{}", logged());
    broker.stop().await;
}

#[tokio::test]
async fn replacing_all_configs_keeps_a_mirror_topic_a_mirror() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let mirror =
        topic("mirrored").with_configs([config(MIRROR_LINK, "views"), config("retention.ms", "5")].concat());
    client.call(7, &CreateTopicsRequest::default().with_topics(Vec::from([mirror]))).await.unwrap();
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(StrBytes::from_static_str("mirrored"));
    let request = AlterConfigsRequest::default().with_resources(Vec::from([resource]));
    let response = client.call(2, &request).await.unwrap().responses.remove(0);
    assert_eq!((response.error_code, response.error_message), (0, None));
    let image = broker.shared.metadata.image();
    let topic = image.topic("mirrored").unwrap();
    assert_eq!((topic.mirror.is_some(), topic.configs.contains_key("retention.ms")), (true, false));
    broker.stop().await;
}

#[tokio::test]
async fn pages_cover_all_topics() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    create(&mut client, "views", 5).await;
    let mut request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(3);
    let mut seen = Vec::new();
    loop {
        let page = client.call(0, &request).await.unwrap();
        for topic in &page.topics {
            let name = topic.name.as_ref().unwrap().to_string();
            seen.extend(topic.partitions.iter().map(|partition| (name.clone(), partition.partition_index)));
        }
        let Some(next) = page.next_cursor else { break };
        let cursor = describe_topic_partitions_request::Cursor::default()
            .with_topic_name(next.topic_name)
            .with_partition_index(next.partition_index);
        request.cursor = Some(cursor);
    }
    let expected: Vec<_> = (0..2)
        .map(|index| ("orders".to_owned(), index))
        .chain((0..5).map(|index| ("views".to_owned(), index)))
        .collect();
    assert_eq!(seen, expected);
    broker.stop().await;
}
