//! What clients may do on a broker with an authorizer, through every API that names a topic or a group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Buf;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request as KafkaRequest};
use tokio_util::sync::CancellationToken;
use towpath_wire::frame::parse_request_head;
use towpath_wire::private::{
    LINK_GROUP, MIRROR_APPEND, MirrorAppendPartition, MirrorAppendRequest, MirrorAppendTopic,
};
use towpath_wire::versions::{BROKER_VERSIONS, is_private, range};
use uuid::Uuid;

use super::*;
use crate::api::Dispatch;
use crate::broker::tests::{request_frame, warnings};
use crate::client::ClientContext;
use crate::config::AuthorizerKind;
use crate::principal::Principal;
use crate::server::{Answer, Handler, Request, Started};
use crate::{BrokerConfig, backup};

/// The topic and the group that exist, and what stands in for them: names of the same length.
const HIDDEN: [&str; 2] = ["hidden-topic", "hidden-group"];
const ABSENT: [&str; 2] = ["absent-topic", "absent-group"];
/// The value of the record in the hidden topic.
const TREASURE: &[u8] = b"treasure";

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn list<T>(only: T) -> Vec<T> {
    Vec::from([only])
}

/// A client that has logged in as a user.
pub(super) struct User {
    dispatch: Dispatch,
}

impl User {
    pub(super) fn new(broker: &Broker, name: &str) -> User {
        let peer = "10.0.0.7:5".parse().unwrap();
        let mut client = ClientContext::new(1, peer, CancellationToken::new());
        client.principal = Principal::user(name);
        User { dispatch: Dispatch::new(Arc::clone(&broker.shared), client) }
    }

    /// The response to a frame, from its correlation id on.
    async fn ask(&mut self, frame: &[u8]) -> Bytes {
        let frame = BytesMut::from(&frame[4..]);
        let head = parse_request_head(&frame).unwrap();
        let key = head.api_key;
        let answer = match self.dispatch.start(Request { head, frame }) {
            Started::Ordered(answer) => answer,
            Started::Ordering(ordering) => ordering.await,
        };
        let Answer::Send(mut response) = answer.await else { panic!("API {key} has no response") };
        response.copy_to_bytes(response.remaining()).split_off(4)
    }

    pub(super) async fn call<R: KafkaRequest>(&mut self, version: i16, request: &R) -> R::Response {
        let mut frame = self.ask(&request_frame(version, request)).await;
        frame.advance(if R::Response::header_version(version) >= 1 { 5 } else { 4 });
        R::Response::decode(&mut frame, version).unwrap()
    }

    async fn allow(&mut self, acls: &[(i8, &'static str, i8, &'static str, i8)]) -> Vec<i16> {
        let creations = acls.iter().map(|(kind, name, pattern, principal, operation)| {
            AclCreation::default()
                .with_resource_type(*kind)
                .with_resource_name(text(name))
                .with_resource_pattern_type(*pattern)
                .with_principal(text(principal))
                .with_host(text("*"))
                .with_operation(*operation)
                .with_permission_type(3)
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        self.call(3, &request).await.results.iter().map(|result| result.error_code).collect()
    }
}

/// A broker that allows everything to `admin`, the requests of links to `towpath`, and nothing to others.
pub(super) async fn with_acls(allow_everyone_if_no_acl_found: bool) -> (Broker, User, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let config = BrokerConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        data: directory.path().to_owned(),
        authorizer: Some(AuthorizerKind::Acls),
        super_users: list(Principal::user("admin")),
        allow_everyone_if_no_acl_found,
        link_principals: list(Principal::user("towpath")),
        ..BrokerConfig::default()
    };
    let broker = Broker::start(config, towpath_env::Env::real()).await.unwrap();
    let admin = User::new(&broker, "admin");
    (broker, admin, directory)
}

/// As [`with_acls`], with what the user `nobody` must not learn of.
async fn guarded() -> (Broker, User, TempDir) {
    let (broker, mut admin, directory) = with_acls(false).await;
    let [topic, group] = HIDDEN;
    let creatable =
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1);
    let created = admin.call(7, &CreateTopicsRequest::default().with_topics(list(creatable))).await;
    assert_eq!(created.topics[0].error_code, 0);
    let mut records = BatchBuilder::new(0);
    records.append(NOW_MS, None, Some(TREASURE), &[]);
    let records = records.build().unwrap().freeze();
    let produced = admin.call(9, &produce_request(name(topic), 0, -1, Some(records))).await;
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    let committed = admin.call(8, &commit(topic, group)).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    (broker, admin, directory)
}

fn commit(topic: &'static str, group: &'static str) -> OffsetCommitRequest {
    let partition = offset_commit_request::OffsetCommitRequestPartition::default();
    let topic = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(name(topic))
        .with_partitions(list(partition));
    OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(list(topic))
}

fn fetch(topic: &'static str) -> FetchRequest {
    let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1_000);
    let topic = fetch_request::FetchTopic::default().with_topic(name(topic)).with_partitions(list(partition));
    FetchRequest::default().with_max_bytes(1_000).with_topics(list(topic))
}

/// Requests of all APIs in all versions.
#[derive(Default)]
struct Requests {
    frames: Vec<(i16, i16, BytesMut)>,
}

impl Requests {
    fn add<R: KafkaRequest>(&mut self, request: impl Fn(i16) -> R) {
        let (min, max) = range(R::KEY).unwrap();
        for version in min.max(R::VERSIONS.min)..=max {
            self.frames.push((R::KEY, version, request_frame(version, &request(version))));
        }
    }

    /// Wherever a request can name a topic or a group, these. Requests for all topics and groups are there
    /// too.
    fn about([topic, group]: [&'static str; 2]) -> Requests {
        let topic = || name(topic);
        let group = || GroupId(text(group));
        let mut all = Requests::default();
        of_records(&mut all, &topic);
        of_groups(&mut all, &topic, &group);
        of_transactions(&mut all, &topic, &group);
        of_admins(&mut all, &topic, &group);
        all
    }
}

fn of_records(all: &mut Requests, topic: &dyn Fn() -> TopicName) {
    all.add(|version| match version {
        13.. => ProduceRequest::default().with_acks(-1),
        _ => produce_request(topic(), 0, -1, Some(batch(1, 5).freeze())),
    });
    all.add(|version| match version {
        // By id, from there on.
        13.. => FetchRequest::default(),
        _ => {
            let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1_000);
            let topic =
                fetch_request::FetchTopic::default().with_topic(topic()).with_partitions(list(partition));
            FetchRequest::default().with_max_bytes(1_000).with_topics(list(topic))
        }
    });
    all.add(|_| {
        let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
        let topic = list_offsets_request::ListOffsetsTopic::default().with_name(topic());
        ListOffsetsRequest::default().with_topics(list(topic.with_partitions(list(partition))))
    });
    all.add(|_| {
        let partition = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
        let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(topic());
        OffsetForLeaderEpochRequest::default().with_topics(list(topic.with_partitions(list(partition))))
    });
    all.add(|_| {
        let asked = metadata_request::MetadataRequestTopic::default().with_name(Some(topic()));
        MetadataRequest::default().with_topics(Some(list(asked)))
    });
    all.add(|version| MetadataRequest::default().with_topics((version == 0).then(Vec::new)));
    all.add(|_| {
        let asked = describe_topic_partitions_request::TopicRequest::default().with_name(topic());
        DescribeTopicPartitionsRequest::default().with_topics(list(asked)).with_response_partition_limit(9)
    });
    all.add(|_| DescribeTopicPartitionsRequest::default().with_response_partition_limit(9));
    all.add(|_| {
        let asked = describe_producers_request::TopicRequest::default().with_name(topic());
        DescribeProducersRequest::default().with_topics(list(asked.with_partition_indexes(list(0))))
    });
    all.add(|_| InitProducerIdRequest::default());
    all.add(|_| DescribeTransactionsRequest::default().with_transactional_ids(list(text("t").into())));
    all.add(|_| ListTransactionsRequest::default());
}

fn of_groups(all: &mut Requests, topic: &dyn Fn() -> TopicName, group: &dyn Fn() -> GroupId) {
    all.add(|_| {
        let partition = offset_commit_request::OffsetCommitRequestPartition::default();
        let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(topic());
        let topics = list(topic.with_partitions(list(partition)));
        OffsetCommitRequest::default().with_group_id(group()).with_topics(topics)
    });
    all.add(|version| match version {
        8.. => {
            let asked = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group());
            OffsetFetchRequest::default().with_groups(list(asked.with_topics(None)))
        }
        _ => {
            let topic = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(topic());
            let topics = Some(list(topic.with_partition_indexes(list(0))));
            OffsetFetchRequest::default().with_group_id(group()).with_topics(topics)
        }
    });
    all.add(|version| match version {
        4.. => FindCoordinatorRequest::default().with_coordinator_keys(list(group().0)),
        _ => FindCoordinatorRequest::default().with_key(group().0),
    });
    all.add(|_| JoinGroupRequest::default().with_group_id(group()));
    all.add(|_| SyncGroupRequest::default().with_group_id(group()));
    all.add(|_| HeartbeatRequest::default().with_group_id(group()));
    all.add(|_| LeaveGroupRequest::default().with_group_id(group()));
    all.add(|_| DescribeGroupsRequest::default().with_groups(list(group())));
    all.add(|_| ConsumerGroupDescribeRequest::default().with_group_ids(list(group())));
    all.add(|_| {
        let request = ConsumerGroupHeartbeatRequest::default().with_group_id(group());
        request.with_subscribed_topic_names(Some(list(topic())))
    });
    all.add(|_| ListGroupsRequest::default());
    all.add(|_| DeleteGroupsRequest::default().with_groups_names(list(group())));
    all.add(|_| {
        let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
        let topic = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(topic());
        let topics = list(topic.with_partitions(list(partition)));
        OffsetDeleteRequest::default().with_group_id(group()).with_topics(topics)
    });
}

fn of_transactions(all: &mut Requests, topic: &dyn Fn() -> TopicName, group: &dyn Fn() -> GroupId) {
    all.add(|_| {
        let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default().with_name(topic());
        AddPartitionsToTxnRequest::default().with_v3_and_below_topics(list(topic.with_partitions(list(0))))
    });
    all.add(|_| AddOffsetsToTxnRequest::default().with_group_id(group()));
    all.add(|_| EndTxnRequest::default());
    all.add(|_| {
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default().with_name(topic());
        let topics = list(topic.with_partitions(list(Default::default())));
        TxnOffsetCommitRequest::default().with_group_id(group()).with_topics(topics)
    });
    all.add(|_| {
        let topic = write_txn_markers_request::WritableTxnMarkerTopic::default().with_name(topic());
        let topics = list(topic.with_partition_indexes(list(0)));
        let marker = write_txn_markers_request::WritableTxnMarker::default().with_topics(topics);
        WriteTxnMarkersRequest::default().with_markers(list(marker))
    });
}

fn of_admins(all: &mut Requests, topic: &dyn Fn() -> TopicName, group: &dyn Fn() -> GroupId) {
    all.add(|_| {
        let topic = CreatableTopic::default().with_name(topic()).with_num_partitions(1);
        CreateTopicsRequest::default().with_topics(list(topic.with_replication_factor(1)))
    });
    all.add(|version| match version {
        6.. => {
            let asked = delete_topics_request::DeleteTopicState::default().with_name(Some(topic()));
            DeleteTopicsRequest::default().with_topics(list(asked))
        }
        _ => DeleteTopicsRequest::default().with_topic_names(list(topic())),
    });
    all.add(|_| {
        let partition = delete_records_request::DeleteRecordsPartition::default();
        let topic = delete_records_request::DeleteRecordsTopic::default().with_name(topic());
        DeleteRecordsRequest::default().with_topics(list(topic.with_partitions(list(partition))))
    });
    all.add(|_| {
        let topic = create_partitions_request::CreatePartitionsTopic::default().with_name(topic());
        CreatePartitionsRequest::default().with_topics(list(topic.with_count(2)))
    });
    all.add(|_| {
        let asked = |kind, name| {
            describe_configs_request::DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(name)
        };
        let resources = Vec::from([asked(2, topic().0), asked(32, group().0), asked(4, text("1"))]);
        DescribeConfigsRequest::default().with_resources(resources)
    });
    all.add(|_| {
        let asked = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
        AlterConfigsRequest::default().with_resources(list(asked.with_resource_name(topic().0)))
    });
    all.add(|_| {
        let asked = incremental_alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
        IncrementalAlterConfigsRequest::default().with_resources(list(asked.with_resource_name(topic().0)))
    });
    all.add(|_| {
        let asked = elect_leaders_request::TopicPartitions::default().with_topic(topic());
        ElectLeadersRequest::default().with_topic_partitions(Some(list(asked.with_partitions(list(0)))))
    });
    all.add(|_| {
        let partition = alter_partition_reassignments_request::ReassignablePartition::default();
        let asked = alter_partition_reassignments_request::ReassignableTopic::default().with_name(topic());
        let topics = list(asked.with_partitions(list(partition)));
        AlterPartitionReassignmentsRequest::default().with_topics(topics)
    });
    all.add(|_| ListPartitionReassignmentsRequest::default());
    all.add(|_| DescribeLogDirsRequest::default().with_topics(None));
    all.add(|_| ListConfigResourcesRequest::default());
    all.add(|_| DescribeClusterRequest::default());
    all.add(|_| DescribeQuorumRequest::default());
    all.add(|_| DescribeAclsRequest::default());
    all.add(|_| CreateAclsRequest::default().with_creations(list(AclCreation::default())));
    all.add(|_| DeleteAclsRequest::default().with_filters(list(Default::default())));
    all.add(|_| DescribeClientQuotasRequest::default());
    all.add(|_| AlterClientQuotasRequest::default().with_entries(list(Default::default())));
    all.add(|_| DescribeUserScramCredentialsRequest::default().with_users(Some(list(Default::default()))));
    all.add(|_| AlterUserScramCredentialsRequest::default().with_deletions(list(Default::default())));
    all.add(|_| ApiVersionsRequest::default());
    all.add(|_| SaslHandshakeRequest::default());
    all.add(|_| SaslAuthenticateRequest::default());
}

fn has(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// The response with one word for another of the same length.
fn renamed(response: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let mut renamed = response.to_vec();
    let found = (0..renamed.len()).filter(|at| response[*at..].starts_with(from));
    for at in found.collect::<Vec<_>>() {
        renamed[at..at + to.len()].copy_from_slice(to);
    }
    renamed
}

#[tokio::test]
async fn without_a_right_no_api_tells_what_exists() {
    let (broker, _admin, _directory) = guarded().await;
    let mut nobody = User::new(&broker, "nobody");
    let mut asked = BTreeSet::new();
    let pairs = Requests::about(HIDDEN).frames.into_iter().zip(Requests::about(ABSENT).frames);
    for ((key, version, hidden), (.., absent)) in pairs {
        let (about_hidden, about_absent) = (nobody.ask(&hidden).await, nobody.ask(&absent).await);
        let told = has(&about_hidden, b"hidden") && !has(&hidden, b"hidden");
        assert!(!told && !has(&about_hidden, TREASURE), "API {key} v{version}: {about_hidden:?}");
        let expected = renamed(&about_absent, b"absent", b"hidden");
        assert_eq!(about_hidden, expected, "API {key} v{version} tells whether something exists");
        asked.insert(key);
    }
    for (key, ..) in BROKER_VERSIONS.iter().filter(|(key, ..)| !is_private(*key)) {
        assert!(asked.contains(key), "API key {key} is advertised and not in this test");
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_topic_is_read_with_a_right_until_it_is_revoked() {
    let (broker, mut admin, _directory) = guarded().await;
    let mut reader = User::new(&broker, "reader");
    let id = broker.shared.metadata.image().topic(HIDDEN[0]).unwrap().id;
    let by_id = |id| {
        let mut request = fetch(HIDDEN[0]);
        request.topics[0].topic = TopicName::default();
        request.topics[0].topic_id = id;
        request
    };
    let refused = ResponseError::TopicAuthorizationFailed.code();
    let read = async |reader: &mut User| {
        let named = reader.call(12, &fetch(HIDDEN[0])).await.responses.remove(0).partitions.remove(0);
        let found = reader.call(13, &by_id(id)).await.responses.remove(0).partitions.remove(0);
        assert_eq!((named.error_code, &named.records), (found.error_code, &found.records));
        (named.error_code, named.records.is_some_and(|records| has(&records, TREASURE)))
    };
    assert_eq!(read(&mut reader).await, (refused, false));
    let unknown = reader.call(13, &by_id(Uuid::from_u128(1))).await.responses.remove(0).partitions.remove(0);
    assert_eq!(unknown.error_code, ResponseError::UnknownTopicId.code());

    assert_eq!(admin.allow(&[(2, "hid", 4, "User:reader", 3)]).await, [0]);
    assert_eq!(read(&mut reader).await, (0, true));
    let everything =
        MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true);
    let shown = reader.call(10, &everything).await.topics;
    assert_eq!(shown.len(), 1, "not __consumer_offsets: {shown:?}");
    assert_eq!(shown[0].topic_authorized_operations, 1 << 3 | 1 << 8, "to read implies to describe");

    let filter = delete_acls_request::DeleteAclsFilter::default()
        .with_resource_type_filter(2)
        .with_resource_name_filter(Some(text(HIDDEN[0])))
        .with_pattern_type_filter(2)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let deleted = admin.call(3, &DeleteAclsRequest::default().with_filters(list(filter))).await;
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 1);
    assert_eq!(read(&mut reader).await, (refused, false));
    broker.stop().await;
}

#[tokio::test]
async fn acls_are_added_listed_and_refused_as_kafkas_are() {
    let (broker, mut admin, _directory) = guarded().await;
    let invalid = ResponseError::InvalidRequest.code();
    let added = admin
        .allow(&[
            (2, "orders", 3, "User:ann", 3),
            (2, "orders", 3, "User:ben", 4),
            (2, "orders", 3, "User:ben", 4),
            (4, "kafka-cluster", 3, "User:ann", 8),
            (4, "my-cluster", 3, "User:ann", 8),
            (2, "", 3, "User:ann", 3),
            (2, "orders", 2, "User:ann", 3),
            (1, "orders", 3, "User:ann", 3),
            (2, "orders", 3, "ann", 3),
            (2, "orders", 3, "User:ann", 1),
        ])
        .await;
    assert_eq!(added, [0, 0, 0, 0, invalid, invalid, invalid, invalid, invalid, invalid]);
    let all = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let described = admin.call(3, &all).await;
    let counts: Vec<_> =
        described.resources.iter().map(|resource| (&*resource.resource_name, resource.acls.len())).collect();
    assert_eq!((described.error_code, counts), (0, vec![("orders", 2), ("kafka-cluster", 1)]));
    let unknown = admin.call(3, &all.with_operation(99)).await;
    assert_eq!(unknown.error_code, invalid);
    broker.stop().await;
}

#[tokio::test]
async fn acls_of_any_names_and_codes_are_refused_or_can_be_removed_again() {
    const TEXTS: [&str; 9] =
        ["", "*", ":", "User:", "User:*", "User:é\0😀", "kafka-cluster", "orders", "::ffff:10.0.0.7"];
    let (broker, mut admin, _directory) = guarded().await;
    let env = towpath_env::Env::seeded(1, 0);
    let code = |most: u64| (env.random_u64() % (most + 3)) as i8 - 1;
    let any = || TEXTS[env.random_u64() as usize % TEXTS.len()];
    let creations = (0..5_000).map(|_| {
        AclCreation::default()
            .with_resource_type(code(7))
            .with_resource_name(text(any()))
            .with_resource_pattern_type(code(4))
            .with_principal(text(any()))
            .with_host(text(any()))
            .with_operation(code(15))
            .with_permission_type(code(3))
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let added = admin.call(3, &request).await.results;
    assert!(added.iter().filter(|result| result.error_code == 0).count() > 10);
    let filters = (0..500).map(|_| {
        delete_acls_request::DeleteAclsFilter::default()
            .with_resource_type_filter(code(7))
            .with_resource_name_filter(Some(text(any())))
            .with_pattern_type_filter(code(4))
            .with_principal_filter(Some(text(any())))
            .with_host_filter(None)
            .with_operation(code(15))
            .with_permission_type(code(3))
    });
    admin.call(3, &DeleteAclsRequest::default().with_filters(filters.collect())).await;
    let everything = delete_acls_request::DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let removed = admin.call(3, &DeleteAclsRequest::default().with_filters(list(everything))).await;
    assert!(!removed.filter_results[0].matching_acls.is_empty());
    assert!(broker.shared.metadata.image().acls.is_empty());
    broker.stop().await;
}

#[tokio::test]
async fn what_no_acl_concerns_may_be_open_to_everybody() {
    let (broker, mut admin, _directory) = with_acls(true).await;
    let mut anybody = User::new(&broker, "anybody");
    let mut codes = async || {
        let mut codes = Vec::new();
        for topic in ["orders", "views"] {
            let answer = anybody.call(12, &fetch(topic)).await.responses.remove(0).partitions.remove(0);
            codes.push(answer.error_code);
        }
        codes
    };
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(codes().await, [unknown, unknown]);
    assert_eq!(admin.allow(&[(2, "ord", 4, "User:ann", 3)]).await, [0]);
    assert_eq!(codes().await, [ResponseError::TopicAuthorizationFailed.code(), unknown]);
    broker.stop().await;
}

#[tokio::test]
async fn either_right_to_create_a_topic_will_do() {
    let (broker, mut admin, _directory) = guarded().await;
    let allowed = [(2, "app.", 4, "User:app", 5), (4, "kafka-cluster", 3, "User:ops", 5)];
    assert_eq!(admin.allow(&allowed).await, [0, 0]);
    let create = async |user: &str, topic: &'static str| {
        let topic = CreatableTopic::default().with_name(name(topic)).with_num_partitions(1);
        let request = CreateTopicsRequest::default().with_topics(list(topic.with_replication_factor(1)));
        User::new(&broker, user).call(7, &request).await.topics.remove(0)
    };
    let refused = ResponseError::TopicAuthorizationFailed.code();
    assert_eq!(create("app", "other").await.error_code, refused);
    let created = create("app", "app.one").await;
    assert_eq!(
        (created.error_code, created.num_partitions, created.topic_config_error_code),
        (0, -1, refused)
    );
    assert_eq!(create("ops", "app_two").await.error_code, 0);
    let collides = create("app", "app.two").await;
    assert_eq!(collides.error_code, ResponseError::InvalidTopicException.code());
    assert!(!collides.error_message.unwrap().contains("app_two"));
    broker.stop().await;
}

#[tokio::test]
async fn who_may_write_to_one_topic_may_be_an_idempotent_producer() {
    let (broker, mut admin, _directory) = guarded().await;
    let allowed = [(2, "orders", 3, "User:writer", 4), (4, "kafka-cluster", 3, "User:any", 12)];
    assert_eq!(admin.allow(&allowed).await, [0, 0]);
    let refused = ResponseError::ClusterAuthorizationFailed.code();
    for (user, expected) in [("writer", 0), ("any", 0), ("reader", refused)] {
        let answer = User::new(&broker, user)
            .call(4, &InitProducerIdRequest::default().with_transactional_id(None))
            .await;
        assert_eq!(answer.error_code, expected, "{user}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn only_link_principals_send_the_requests_of_the_linking_service() {
    use towpath_wire::private::{GroupOp, LinkGroupRequest, LinkGroupResponse, MirrorAppendResponse};
    let (broker, mut admin, _directory) = guarded().await;
    assert_eq!(admin.allow(&[(4, "kafka-cluster", 3, "User:*", 2), (2, "*", 3, "User:*", 2)]).await, [0, 0]);
    let frame = |key: i16, body: Vec<Bytes>| {
        let head = [&[0; 4], &key.to_be_bytes()[..], &[0, 0, 0, 0, 0, 7, 0xff, 0xff]].concat();
        [head, body.concat()].concat()
    };
    let partition = MirrorAppendPartition { from_offset: -1, log_end: -1, ..Default::default() };
    let topic =
        MirrorAppendTopic { name: HIDDEN[0].to_owned(), partitions: list(partition), ..Default::default() };
    let append = MirrorAppendRequest { link: "l".to_owned(), topics: list(topic), ..Default::default() };
    let declare =
        LinkGroupRequest { link: "l".to_owned(), group: HIDDEN[1].to_owned(), op: GroupOp::Describe };
    let refused = ResponseError::ClusterAuthorizationFailed.code();
    for (name, is_refused) in [("admin", true), ("anybody", true), ("towpath", false)] {
        let mut user = User::new(&broker, name);
        let answer = user.ask(&frame(MIRROR_APPEND, append.encode())).await.split_off(4);
        let code = MirrorAppendResponse::decode(answer).unwrap().topics[0].partitions[0].error_code;
        assert_eq!(code == refused, is_refused, "{name}: {code}");
        let answer = user.ask(&frame(LINK_GROUP, list(declare.encode()))).await.split_off(4);
        let error = LinkGroupResponse::decode(&answer).unwrap().error;
        assert_eq!(error.is_some_and(|error| error.code == refused), is_refused, "{name}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn only_link_principals_say_which_link_writes_to_a_topic() {
    let (broker, _admin, _directory) = guarded().await;
    let mirrored = create_topics_request::CreatableTopicConfig::default()
        .with_name(text("towpath.mirror.link"))
        .with_value(Some(text("forged")));
    let topic = CreatableTopic::default().with_name(name("forged")).with_num_partitions(1);
    let create = CreateTopicsRequest::default()
        .with_topics(list(topic.with_replication_factor(1).with_configs(list(mirrored))));
    let config = incremental_alter_configs_request::AlterableConfig::default()
        .with_name(text("towpath.mirror.link"))
        .with_value(Some(text("forged")));
    let resource = incremental_alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(HIDDEN[0]))
        .with_configs(list(config));
    let alter = IncrementalAlterConfigsRequest::default().with_resources(list(resource));
    let refused = ResponseError::ClusterAuthorizationFailed.code();
    let mut admin = User::new(&broker, "admin");
    assert_eq!(admin.call(7, &create).await.topics[0].error_code, refused);
    assert_eq!(admin.call(1, &alter).await.responses[0].error_code, refused);
    broker.stop().await;
}

#[tokio::test]
async fn each_refusal_is_in_the_audit_log_once_and_what_nobody_asked_for_is_not() {
    let (broker, _admin, _directory) = guarded().await;
    let (_guard, log) = warnings();
    let mut nobody = User::new(&broker, "nobody");
    for _ in 0..3 {
        nobody.call(12, &fetch(HIDDEN[0])).await;
        nobody.call(9, &MetadataRequest::default().with_topics(None)).await;
    }
    nobody.call(0, &DescribeQuorumRequest::default()).await;
    let told = std::fs::read_to_string(log.path()).unwrap();
    let lines: Vec<&str> = told.lines().filter(|line| line.contains("towpath::audit")).collect();
    let [fetched, described] = lines[..] else { panic!("{told}") };
    for part in ["User:nobody", "Read", "Topic", HIDDEN[0], "10.0.0.7", "Fetch"] {
        assert!(fetched.contains(part), "{part}: {fetched}");
    }
    for part in ["User:nobody", "Describe", "Cluster", "kafka-cluster", "DescribeQuorum"] {
        assert!(described.contains(part), "{part}: {described}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_kip_848_member_gets_only_topics_that_it_may_describe() {
    const READ: i8 = 3;
    let (broker, mut admin, _directory) = guarded().await;
    let mut ann = User::new(&broker, "ann");
    assert_eq!(admin.allow(&[(3, "g", 3, "User:ann", READ), (3, "g", 3, "User:ben", READ)]).await, [0, 0]);
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_topic_partitions(Some(Vec::new()));
    let by_name = join.clone().with_subscribed_topic_names(Some(list(name(HIDDEN[0]))));
    assert_eq!(ann.call(1, &by_name).await.error_code, ResponseError::TopicAuthorizationFailed.code());
    let joined = ann.call(1, &join.clone().with_subscribed_topic_regex(Some(text("hidden.*")))).await;
    assert_eq!((joined.error_code, joined.assignment.unwrap().topic_partitions.len()), (0, 0));

    assert_eq!(admin.allow(&[(2, HIDDEN[0], 3, "User:ann", READ)]).await, [0]);
    let allowed = ann.call(1, &join.with_member_epoch(joined.member_epoch)).await;
    assert_eq!(allowed.assignment.unwrap().topic_partitions[0].partitions, [0]);
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(list(GroupId(text("g"))));
    let member = ann.call(1, &describe).await.groups.remove(0).members.remove(0);
    assert_eq!(
        (member.assignment.topic_partitions[0].topic_name.as_str(), member.member_type),
        (HIDDEN[0], 1)
    );
    let hidden = User::new(&broker, "ben").call(0, &describe).await.groups.remove(0);
    assert_eq!(
        (hidden.error_code, hidden.members.len()),
        (ResponseError::TopicAuthorizationFailed.code(), 0)
    );
    broker.stop().await;
}

#[tokio::test]
async fn an_acl_for_a_subnet_applies_to_its_addresses() {
    let (broker, mut admin, _directory) = with_acls(false).await;
    let acl = |user, host, permission| {
        AclCreation::default()
            .with_resource_type(2)
            .with_resource_name(text("orders"))
            .with_resource_pattern_type(3)
            .with_principal(text(user))
            .with_host(text(host))
            .with_operation(3)
            .with_permission_type(permission)
    };
    // Every user connects from 10.0.0.7.
    let creations = vec![
        acl("User:denied", "*", 3),
        acl("User:denied", "10.0.0.0/29", 2),
        acl("User:inside", "10.0.0.99/24", 3),
        acl("User:inside", "10.0.0.8/29", 2),
        acl("User:outside", "10.0.1.0/24", 3),
        acl("User:outside", "::/0", 3),
        acl("User:outside", "10.0.0.0/33", 2),
    ];
    let created = admin.call(3, &CreateAclsRequest::default().with_creations(creations)).await;
    let codes = Vec::from_iter(created.results.iter().map(|result| result.error_code));
    let denied = ResponseError::TopicAuthorizationFailed.code();
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    for (user, expected) in [("denied", denied), ("inside", unknown), ("outside", denied)] {
        let fetched = User::new(&broker, user).call(12, &fetch("orders")).await;
        assert_eq!(fetched.responses[0].partitions[0].error_code, expected, "{user}");
    }
    assert_eq!(codes, [0, 0, 0, 0, 0, 0, ResponseError::InvalidRequest.code()]);
}

#[tokio::test]
async fn a_restored_store_with_acls_is_not_served_to_other_hosts_by_omission() {
    let directory = tempfile::tempdir().unwrap();
    let url = |name: &str| format!("file://{}/{name}", directory.path().display());
    let config = |store: &str, mut keys: serde_json::Value| {
        keys["data"] = serde_json::json!(directory.path().join(format!("{store}-data")));
        keys["store"] = url(store).into();
        serde_json::from_value::<BrokerConfig>(keys).unwrap()
    };
    let guarded = serde_json::json!({ "listen": "127.0.0.1:0", "authorizer": "acls" });
    let original = Broker::start(config("original", guarded), towpath_env::Env::real()).await.unwrap();
    let acl = r#"{"resource_type":"topic","name":"pay","pattern":"literal","principal":"User:ann","host":"*",
                  "operation":"read","permission":"allow"}"#;
    let created = crate::metadata::entry::AclsCreated { acls: vec![serde_json::from_str(acl).unwrap()] };
    original.shared.metadata.propose(created.into()).await.unwrap();
    original.stop().await;
    let open = async |name: &str| {
        let store = towpath_shared_log::open_store(&url(name)).await.unwrap();
        backup::Location {
            url: url(name),
            role: towpath_shared_log::StoreRole::Main,
            store,
            env: towpath_env::Env::real(),
        }
    };
    let (progress, _) = tokio::sync::watch::channel(Default::default());
    let options = backup::BackupOptions {
        name: "first".into(),
        keep: None,
        shares_disk: true,
        progress: progress.clone(),
    };
    let backups = open("backups").await;
    backup::create(&open("original").await, &backups, options).await.unwrap();
    let first = backup::find_backup(&backups, "").await.unwrap();
    backup::restore(&backups, first, &open("restored").await, None, progress).await.unwrap();

    // The start fails before the listener accepts a connection.
    let exposed = serde_json::json!({ "listen": "0.0.0.0:0", "trust_network": true });
    let rejected = Broker::start(config("restored", exposed), towpath_env::Env::real())
        .await
        .err()
        .expect("a rejected start");
    assert!(rejected.to_string().contains("authorizer: acls"), "{rejected}");
    let (_guard, log) = warnings();
    let local = serde_json::json!({ "listen": "127.0.0.1:0" });
    Broker::start(config("restored", local), towpath_env::Env::real()).await.unwrap().stop().await;
    assert!(std::fs::read_to_string(log.path()).unwrap().contains("the store has ACLs"));
}
