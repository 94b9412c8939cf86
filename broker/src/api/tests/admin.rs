//! Admin APIs whose features this broker lacks: it answers as a single Kafka broker without an authorizer
//! does.

use bytes::{Buf, BufMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable;

use super::*;

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

#[tokio::test]
async fn without_an_authorizer_acls_are_neither_listed_nor_accepted() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let disabled = ResponseError::SecurityDisabled.code();
    let shown = client.call(3, &DescribeAclsRequest::default()).await.unwrap();
    assert_eq!((shown.error_code, shown.resources.len()), (disabled, 0));
    let request = CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]);
    let created = client.call(3, &request).await.unwrap().results;
    assert_eq!(created.iter().map(|result| result.error_code).collect::<Vec<_>>(), [disabled; 2]);
    let request = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default(); 2]);
    let deleted = client.call(3, &request).await.unwrap().filter_results;
    assert_eq!(deleted.iter().map(|result| result.error_code).collect::<Vec<_>>(), [disabled; 2]);
    broker.stop().await;
}

#[tokio::test]
async fn credentials_are_kept_and_told_without_their_keys() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let set = |name, mechanism, iterations| {
        ScramCredentialUpsertion::default()
            .with_name(text(name))
            .with_mechanism(mechanism)
            .with_iterations(iterations)
            .with_salt(Bytes::from_static(b"salt"))
            .with_salted_password(Bytes::from_static(b"salted"))
    };
    let remove =
        |name, mechanism| ScramCredentialDeletion::default().with_name(text(name)).with_mechanism(mechanism);
    use ResponseError as E;
    for (sets, removals, expected) in [
        (
            vec![set("ann", 2, 8_192), set("ben", 1, 4_095), set("cat", 1, 16_385)],
            vec![remove("dan", 1)],
            vec![
                ("ann", 0),
                ("ben", E::UnacceptableCredential.code()),
                ("cat", E::UnacceptableCredential.code()),
                ("dan", E::ResourceNotFound.code()),
            ],
        ),
        (
            vec![set("ann", 1, 4_096), set("", 1, 4_096)],
            vec![remove("ann", 2), remove("ben", 3)],
            vec![
                ("", E::UnacceptableCredential.code()),
                ("ann", E::DuplicateResource.code()),
                ("ben", E::UnsupportedSaslMechanism.code()),
            ],
        ),
        (vec![set("ann", 1, 4_096)], vec![], vec![("ann", 0)]),
    ] {
        let request =
            AlterUserScramCredentialsRequest::default().with_upsertions(sets).with_deletions(removals);
        let results = client.call(0, &request).await.unwrap().results;
        let codes: Vec<_> = results.iter().map(|result| (&*result.user, result.error_code)).collect();
        assert_eq!(codes, expected);
    }
    let all = client.call(0, &DescribeUserScramCredentialsRequest::default()).await.unwrap();
    let infos = &all.results[0].credential_infos;
    let infos: Vec<_> = infos.iter().map(|info| (info.mechanism, info.iterations)).collect();
    assert_eq!(
        (all.results.len(), &*all.results[0].user, &infos[..]),
        (1, "ann", &[(1, 4_096), (2, 8_192)][..])
    );
    let users = ["ann", "ben", "cat", "cat"].map(|name| UserName::default().with_name(text(name)));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users.to_vec()));
    let named = client.call(0, &request).await.unwrap().results;
    let codes: Vec<i16> = named.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [0, E::ResourceNotFound.code(), E::DuplicateResource.code()]);
    broker.stop().await;
}

#[tokio::test]
async fn partitions_can_be_assigned_to_this_broker_only() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let listed = client.call(0, &ListPartitionReassignmentsRequest::default()).await.unwrap();
    assert_eq!((listed.error_code, listed.error_message, listed.topics.len()), (0, None, 0));

    let node = broker.shared.config.node_id;
    let wishes = [(0, Some(Vec::from([node]))), (1, Some(Vec::from([node, node + 1]))), (0, None), (9, None)];
    let partitions = wishes.map(|(index, replicas)| {
        let replicas = replicas.map(|replicas| replicas.into_iter().map(BrokerId).collect());
        ReassignablePartition::default().with_partition_index(index).with_replicas(replicas)
    });
    let topic = ReassignableTopic::default().with_name(name("orders")).with_partitions(partitions.to_vec());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(Vec::from([topic]));
    let mut altered = client.call(0, &request).await.unwrap();
    let codes: Vec<i16> =
        altered.responses.remove(0).partitions.iter().map(|result| result.error_code).collect();
    let [elsewhere, none, unknown] = [
        ResponseError::InvalidReplicaAssignment,
        ResponseError::NoReassignmentInProgress,
        ResponseError::UnknownTopicOrPartition,
    ]
    .map(|error| error.code());
    assert_eq!(codes, [0, elsewhere, none, unknown]);

    let all = client.call(2, &ElectLeadersRequest::default().with_topic_partitions(None)).await.unwrap();
    assert_eq!((all.error_code, all.replica_election_results.len()), (0, 0));
    let topic = TopicPartitions::default().with_topic(name("orders")).with_partitions(Vec::from([1, 9]));
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(Vec::from([topic])));
    let mut elected = client.call(2, &request).await.unwrap();
    let results = elected.replica_election_results.remove(0).partition_result;
    let codes: Vec<i16> = results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [ResponseError::ElectionNotNeeded.code(), unknown]);
    broker.stop().await;
}

#[tokio::test]
async fn the_broker_is_the_only_voter_of_the_quorum() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let topic = |topic| {
        TopicData::default()
            .with_topic_name(name(topic))
            .with_partitions(Vec::from([PartitionData::default()]))
    };
    let request = DescribeQuorumRequest::default()
        .with_topics(Vec::from([topic("__cluster_metadata"), topic("orders")]));
    let described = client.call(2, &request).await.unwrap();
    let quorum = &described.topics[0].partitions[0];
    assert_eq!((quorum.error_code, quorum.leader_id.0), (0, broker.shared.config.node_id));
    let [voter] = &quorum.current_voters[..] else { panic!("{quorum:?}") };
    assert_eq!((voter.replica_id, voter.log_end_offset), (quorum.leader_id, quorum.high_watermark));
    assert!(voter.last_caught_up_timestamp > NOW_MS && quorum.high_watermark > 0);
    assert_eq!(described.nodes[0].listeners[0].port, broker.address().port());
    assert_eq!(
        described.topics[1].partitions[0].error_code,
        ResponseError::UnknownTopicOrPartition.code(),
        "only the metadata log has a quorum"
    );
    broker.stop().await;
}

/// Sends a body in version 0 and gives the answer's body.
async fn ask_version_0(client: &mut RawClient, api: ApiKey, body: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i32(10 + body.len() as i32);
    frame.put_i16(api as i16);
    frame.put_i16(0);
    frame.put_i32(7);
    frame.put_i16(-1);
    frame.extend_from_slice(body);
    client.send(&frame).await;
    let mut answer = client.receive().await.unwrap_or_else(|| panic!("{api:?} v0 closed the connection"));
    assert_eq!(answer.get_i32(), 7);
    answer
}

#[tokio::test]
async fn clients_of_kafka_1_get_responses_of_version_0() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let client = &mut client;

    // The topic "orders" and one key of it.
    let mut asked = Vec::from([0, 0, 0, 1, 2, 0, 6]);
    asked.extend_from_slice(b"orders\x00\x00\x00\x01\x00\x0cretention.ms");
    let mut answer = ask_version_0(client, ApiKey::DescribeConfigs, &asked).await;
    let expected = b"\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x02\x00\x06orders\x00\x00\x00\x01\
        \x00\x0cretention.ms\x00\x09604800000\x00\x01\x00";
    assert_eq!(&answer[..], &expected[..], "one config, neither read-only nor sensitive, at its default");

    answer = ask_version_0(client, ApiKey::DescribeLogDirs, &[0xff; 4]).await;
    let directories = DescribeLogDirsResponse::decode(&mut answer, 1).unwrap().results;
    assert_eq!(directories[0].topics[0].partitions.len(), 2);
    assert!(answer.is_empty());

    let disabled = ResponseError::SecurityDisabled.code();
    let filter = [2, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 1];
    answer = ask_version_0(client, ApiKey::DescribeAcls, &filter).await;
    assert_eq!(DescribeAclsResponse::decode(&mut answer, 1).unwrap().error_code, disabled);
    answer = ask_version_0(client, ApiKey::DeleteAcls, &[&[0, 0, 0, 1], &filter[..]].concat()).await;
    assert_eq!(DeleteAclsResponse::decode(&mut answer, 1).unwrap().filter_results.len(), 1);
    let acl = b"\x00\x00\x00\x01\x02\x00\x01t\x00\x06User:a\x00\x01*\x03\x03";
    answer = ask_version_0(client, ApiKey::CreateAcls, acl).await;
    assert_eq!(CreateAclsResponse::decode(&mut answer, 1).unwrap().results[0].error_code, disabled);
    broker.stop().await;
}

#[tokio::test]
async fn a_monitor_gets_end_offsets_in_version_0() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    // One topic with two partitions, of which the second does not exist.
    let topic = b"\x00\x00\x00\x01\x00\x06orders\x00\x00\x00\x02";
    let mut request = BytesMut::new();
    request.put_i32(-1);
    request.put_slice(topic);
    for partition in [1, 9] {
        request.put_i32(partition);
        request.put_i64(-1);
        request.put_i32(1);
    }
    let mut response = ask_version_0(&mut client, ApiKey::ListOffsets, &request).await;
    assert_eq!(&response.split_to(topic.len())[..], &topic[..]);
    assert_eq!(
        (response.get_i32(), response.get_i16(), response.get_i32(), response.get_i64()),
        (1, 0, 1, 0)
    );
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!((response.get_i32(), response.get_i16(), response.get_i32()), (9, unknown, 0));
    assert!(response.is_empty());
    broker.stop().await;
}

#[tokio::test]
async fn a_topic_is_created_committed_to_and_deleted_in_version_0() {
    let (broker, mut client, _directory) = broker_with_orders().await;
    let client = &mut client;
    let (group, topic, one, zero) =
        (&b"\0\x01g"[..], &b"\0\0\0\x01\0\x01t"[..], &[0, 0, 0, 1][..], &[0; 4][..]);
    let (offset, none) = (&7_i64.to_be_bytes()[..], &[0; 2][..]);
    let partition = &[topic, one, zero].concat()[..];
    for (api, request, response) in [
        (ApiKey::CreateTopics, vec![topic, one, &[0, 1], zero, zero, one], vec![topic, none]),
        (ApiKey::OffsetCommit, vec![group, partition, offset, none], vec![partition, none]),
        (ApiKey::OffsetFetch, vec![group, partition], vec![partition, offset, none, none]),
        (ApiKey::DeleteTopics, vec![topic, one], vec![topic, none]),
    ] {
        assert_eq!(ask_version_0(client, api, &request.concat()).await, response.concat(), "{api:?}");
    }
    broker.stop().await;
}
