//! A request of each API that asks for rights. What the requests would change is left as it is where the
//! protocol has a way to try.

use bytes::Bytes;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use towpath_wire::batch::BatchBuilder;

use super::question::Question;

/// A topic and a group on which the tested user has all rights.
pub const OPEN: &str = "open";
/// 2025-01-01.
const NOW_MS: i64 = 1_735_689_600_000;

/// Resource types of configs on the wire.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn list<T>(only: T) -> Vec<T> {
    Vec::from([only])
}

fn batch() -> Bytes {
    let mut batch = BatchBuilder::new(0);
    batch.append(NOW_MS, Some(b"key"), Some(b"value"), &[]);
    batch.build().unwrap().freeze()
}

/// Requests that name a topic.
pub fn about_topic(name: &str) -> Vec<Question> {
    let topic = || TopicName(text(name));
    let mut all = reading(name);
    let partition = produce_request::PartitionProduceData::default().with_records(Some(batch()));
    let data = produce_request::TopicProduceData::default().with_name(topic());
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(10_000);
    let request = request.with_topic_data(list(data.with_partition_data(list(partition))));
    all.push(Question::of_version(12, name, &request));

    let partition = delete_records_request::DeleteRecordsPartition::default();
    let asked = delete_records_request::DeleteRecordsTopic::default().with_name(topic());
    let request = DeleteRecordsRequest::default().with_timeout_ms(10_000);
    all.push(Question::new(name, &request.with_topics(list(asked.with_partitions(list(partition))))));

    let asked = create_partitions_request::CreatePartitionsTopic::default().with_name(topic()).with_count(9);
    let request = CreatePartitionsRequest::default().with_validate_only(true).with_timeout_ms(10_000);
    all.push(Question::new(name, &request.with_topics(list(asked))));
    all.extend(of_configs(TOPIC, name));
    all.push(create_topic(name));
    all
}

fn reading(name: &str) -> Vec<Question> {
    let topic = || TopicName(text(name));
    let mut all = Vec::new();
    let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1_000);
    let asked = fetch_request::FetchTopic::default().with_topic(topic()).with_partitions(list(partition));
    let request = FetchRequest::default().with_max_bytes(1_000).with_topics(list(asked));
    // By name for the last time.
    all.push(Question::of_version(12, name, &request));

    let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
    let asked = list_offsets_request::ListOffsetsTopic::default().with_name(topic());
    let request = ListOffsetsRequest::default().with_topics(list(asked.with_partitions(list(partition))));
    all.push(Question::new(name, &request));
    all.push(epoch_end(name));

    let asked = metadata_request::MetadataRequestTopic::default().with_name(Some(topic()));
    let request = MetadataRequest::default().with_allow_auto_topic_creation(false);
    let request = request.with_include_topic_authorized_operations(true).with_topics(Some(list(asked)));
    all.push(Question::new(name, &request));

    let asked = describe_topic_partitions_request::TopicRequest::default().with_name(topic());
    let request = DescribeTopicPartitionsRequest::default().with_response_partition_limit(9);
    all.push(Question::new(name, &request.with_topics(list(asked))));

    let asked = describe_producers_request::TopicRequest::default().with_name(topic());
    let asked = asked.with_partition_indexes(list(0));
    all.push(Question::new(name, &DescribeProducersRequest::default().with_topics(list(asked))));
    all.extend(of_offsets(OPEN, name));
    all
}

/// Deletes a topic.
pub fn delete_topic(name: &str) -> Question {
    let asked = delete_topics_request::DeleteTopicState::default().with_name(Some(TopicName(text(name))));
    let request = DeleteTopicsRequest::default().with_timeout_ms(10_000);
    Question::new(name, &request.with_topics(list(asked)))
}

fn create_topic(name: &str) -> Question {
    let topic = CreatableTopic::default().with_name(TopicName(text(name)));
    let topic = topic.with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_validate_only(true).with_timeout_ms(10_000);
    Question::new(name, &request.with_topics(list(topic)))
}

fn epoch_end(name: &str) -> Question {
    let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
    let partition = partition.with_current_leader_epoch(-1);
    let asked = offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
    let asked = asked.with_topic(TopicName(text(name))).with_partitions(list(partition));
    // As consumers send it.
    let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1));
    Question::new(name, &request.with_topics(list(asked)))
}

/// Commits, fetches and deletes a position.
fn of_offsets(group: &str, topic: &str) -> Vec<Question> {
    let about = format!("{group} {topic}");
    let name = || TopicName(text(topic));
    let partition = offset_commit_request::OffsetCommitRequestPartition::default();
    let asked = offset_commit_request::OffsetCommitRequestTopic::default().with_name(name());
    let commit = OffsetCommitRequest::default().with_group_id(GroupId(text(group)));
    let commit = commit.with_generation_id_or_member_epoch(-1);
    let commit = commit.with_topics(list(asked.with_partitions(list(partition))));

    let asked = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(name());
    let asked = asked.with_partition_indexes(list(0));
    let some = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(GroupId(text(group)));
    let all = some.clone().with_topics(None);
    let some = some.with_topics(Some(list(asked)));

    let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
    let asked = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(name());
    let delete = OffsetDeleteRequest::default().with_group_id(GroupId(text(group)));
    let delete = delete.with_topics(list(asked.with_partitions(list(partition))));
    Vec::from([
        Question::new(&about, &commit),
        Question::new(&about, &OffsetFetchRequest::default().with_groups(list(some))),
        Question::new(
            &format!("{about} and all others"),
            &OffsetFetchRequest::default().with_groups(list(all)),
        ),
        Question::new(&about, &delete),
    ])
}

/// Describes and alters configs.
fn of_configs(kind: i8, name: &str) -> Vec<Question> {
    let asked = describe_configs_request::DescribeConfigsResource::default();
    let asked = asked.with_resource_type(kind).with_resource_name(text(name));
    // No key has this name.
    let asked = asked.with_configuration_keys(Some(list(text("none"))));
    let described = DescribeConfigsRequest::default().with_resources(list(asked));

    let asked = incremental_alter_configs_request::AlterConfigsResource::default();
    let asked = asked.with_resource_type(kind).with_resource_name(text(name));
    let altered = IncrementalAlterConfigsRequest::default().with_validate_only(true);
    let altered = altered.with_resources(list(asked));

    let asked = alter_configs_request::AlterConfigsResource::default();
    let asked = asked.with_resource_type(kind).with_resource_name(text(name));
    let replaced = AlterConfigsRequest::default().with_validate_only(true).with_resources(list(asked));
    let about = format!("type {kind} {name}");
    let mut all = Vec::from([Question::new(&about, &described), Question::new(&about, &altered)]);
    // It knows no groups.
    if kind != GROUP {
        all.push(Question::new(&about, &replaced));
    }
    all
}

/// Requests that name a group.
pub fn about_group(name: &str) -> Vec<Question> {
    let group = || GroupId(text(name));
    let mut all = of_offsets(name, OPEN);
    let request = FindCoordinatorRequest::default().with_coordinator_keys(list(text(name)));
    all.push(Question::new(name, &request));
    // Without a valid timeout nobody joins.
    let request = JoinGroupRequest::default().with_group_id(group()).with_protocol_type(text("consumer"));
    all.push(Question::new(name, &request));
    let request = SyncGroupRequest::default().with_group_id(group());
    let request = request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range")));
    all.push(Question::new(name, &request));
    all.push(Question::new(name, &HeartbeatRequest::default().with_group_id(group())));
    let member = leave_group_request::MemberIdentity::default().with_member_id(text("nobody"));
    let request = LeaveGroupRequest::default().with_group_id(group()).with_members(list(member));
    all.push(Question::new(name, &request));
    let request = DescribeGroupsRequest::default().with_groups(list(group()));
    all.push(Question::new(name, &request.with_include_authorized_operations(true)));
    all.extend(of_configs(GROUP, name));
    all.push(Question::new(name, &DeleteGroupsRequest::default().with_groups_names(list(group()))));
    all
}

/// Requests that name a transactional id.
pub fn about_transactional_id(name: &str) -> Vec<Question> {
    let request = FindCoordinatorRequest::default().with_key_type(1);
    let id = || TransactionalId(text(name));
    let init = InitProducerIdRequest::default().with_transactional_id(Some(id()));
    Vec::from([
        Question::new(name, &request.with_coordinator_keys(list(text(name)))),
        Question::new(name, &init.with_transaction_timeout_ms(60_000)),
        Question::new(name, &DescribeTransactionsRequest::default().with_transactional_ids(list(id()))),
    ])
}

/// Asks for the id of an idempotent producer.
pub fn idempotent_producer() -> Question {
    Question::new("", &InitProducerIdRequest::default().with_transactional_id(None))
}

/// Lists all that the client may see.
pub fn lists() -> Vec<Question> {
    let metadata =
        MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
    let partitions = DescribeTopicPartitionsRequest::default().with_response_partition_limit(2_000);
    Vec::from([
        Question::new("all", &metadata),
        Question::new("all", &partitions),
        Question::new("all", &ListGroupsRequest::default()),
    ])
}

/// Requests that need a right on the cluster, or for which one will do. `name` is that of a topic and a group
/// without ACLs.
pub fn about_cluster(name: &str) -> Vec<Question> {
    let topic = || TopicName(text(name));
    let mut all = of_configs(BROKER, "1");
    all.push(create_topic(name));
    all.push(delete_topic("api.absent"));
    all.push(epoch_end(name));
    all.push(Question::new("all", &ListGroupsRequest::default()));
    let request = DescribeClusterRequest::default().with_endpoint_type(1);
    all.push(Question::new("", &request.with_include_cluster_authorized_operations(true)));
    // The last one that has them.
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    all.push(Question::of_version(10, "", &request.with_include_cluster_authorized_operations(true)));
    all.extend(of_acls());
    all.push(Question::new("", &DescribeLogDirsRequest::default().with_topics(Some(Vec::new()))));

    let asked = elect_leaders_request::TopicPartitions::default().with_topic(topic());
    let request = ElectLeadersRequest::default().with_timeout_ms(10_000);
    let request = request.with_topic_partitions(Some(list(asked.with_partitions(list(0)))));
    all.push(Question::new(name, &request));
    let partition = alter_partition_reassignments_request::ReassignablePartition::default();
    let asked = alter_partition_reassignments_request::ReassignableTopic::default().with_name(topic());
    let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(10_000);
    let request = request.with_topics(list(asked.with_partitions(list(partition.with_replicas(None)))));
    all.push(Question::new(name, &request));
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(10_000);
    all.push(Question::new("", &request.with_topics(None)));

    let quorum = describe_quorum_request::TopicData::default();
    let quorum = quorum.with_topic_name(TopicName(text("__cluster_metadata")));
    let quorum = quorum.with_partitions(list(Default::default()));
    all.push(Question::new("", &DescribeQuorumRequest::default().with_topics(list(quorum))));
    // Only those of client metrics.
    all.push(Question::of_version(0, "", &ListConfigResourcesRequest::default()));
    all.extend(of_quotas_and_users());
    all
}

fn of_acls() -> [Question; 3] {
    let acl = AclCreation::default().with_resource_type(TOPIC).with_resource_name(text("unused"));
    let acl = acl.with_resource_pattern_type(3).with_principal(text("User:nobody")).with_host(text("*"));
    let acl = acl.with_operation(3).with_permission_type(3);
    let filter = delete_acls_request::DeleteAclsFilter::default().with_resource_type_filter(TOPIC);
    let filter = filter.with_resource_name_filter(Some(text("absent"))).with_pattern_type_filter(3);
    let filter = filter.with_principal_filter(None).with_host_filter(None);
    let filter = filter.with_operation(1).with_permission_type(1);
    let described = DescribeAclsRequest::default().with_resource_type_filter(TOPIC);
    let described = described.with_resource_name_filter(Some(text("absent"))).with_pattern_type_filter(3);
    let described = described.with_principal_filter(None).with_host_filter(None);
    [
        Question::new("", &CreateAclsRequest::default().with_creations(list(acl))),
        Question::new("", &DeleteAclsRequest::default().with_filters(list(filter))),
        Question::new("", &described.with_operation(1).with_permission_type(1)),
    ]
}

fn of_quotas_and_users() -> [Question; 4] {
    let entity = alter_client_quotas_request::EntityData::default().with_entity_type(text("client-id"));
    let entity = entity.with_entity_name(Some(text("nobody")));
    let entry = alter_client_quotas_request::EntryData::default().with_entity(list(entity));
    let quotas = AlterClientQuotasRequest::default().with_validate_only(true).with_entries(list(entry));
    let user = describe_user_scram_credentials_request::UserName::default().with_name(text("nobody"));
    let deletion = alter_user_scram_credentials_request::ScramCredentialDeletion::default();
    let deletion = deletion.with_name(text("nobody")).with_mechanism(1);
    [
        Question::new("", &DescribeClientQuotasRequest::default()),
        Question::new("", &quotas),
        Question::new("", &DescribeUserScramCredentialsRequest::default().with_users(Some(list(user)))),
        Question::new("", &AlterUserScramCredentialsRequest::default().with_deletions(list(deletion))),
    ]
}
