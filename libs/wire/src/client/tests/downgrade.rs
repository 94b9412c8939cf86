//! Every request that the service or the broker's forwarding sends can be encoded in every version that the
//! client may choose.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use proptest::prelude::*;

use crate::client::client_versions;
use crate::client::codec::{api_name, decode, encode};
use crate::guard::{check_request, sample};

const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// The body that the client sends.
fn body<R: Request + 'static>(request: &R, version: i16) -> Bytes {
    let frame = encode(request, version, "test").unwrap_or_else(|error| panic!("{error}"));
    let mut bytes = Bytes::from(frame.into_parts(0).concat());
    RequestHeader::decode(&mut bytes, R::header_version(version)).unwrap();
    bytes
}

struct Requests(u64);

impl Requests {
    /// Fills every field of the newest version at random. `restrict` resets those that no caller sets without
    /// testing the version.
    fn check<R: Request + 'static>(&mut self, restrict: impl Fn(&mut R)) {
        let versions = client_versions::<R>();
        let mut random = || {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            self.0 >> 33
        };
        let mut sampled = Bytes::from(sample::request(R::KEY, versions.max, &mut random).unwrap());
        let mut request = R::decode(&mut sampled, versions.max).unwrap();
        restrict(&mut request);
        for version in versions.min..=versions.max {
            let body = body(&request, version);
            check_request(R::KEY, version, &body, usize::MAX).unwrap();
            if let Some((_, shorter)) = body.split_last() {
                let api = api_name::<R>();
                assert!(
                    check_request(R::KEY, version, shorter, usize::MAX).is_err(),
                    "{api} v{version} has surplus bytes"
                );
            }
        }
    }
}

proptest! {
    #[test]
    fn every_request_is_valid_in_every_version_that_may_be_chosen(seed: u64) {
        check_all(&mut Requests(seed));
    }
}

fn check_all(all: &mut Requests) {
    macro_rules! unrestricted {
        ($($request:ty),*) => { $(all.check::<$request>(|_| {});)* };
    }
    unrestricted! {
        AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AlterClientQuotasRequest, AlterConfigsRequest,
        AlterUserScramCredentialsRequest, ApiVersionsRequest, ConsumerGroupDescribeRequest, CreatePartitionsRequest,
        CreateTopicsRequest, DeleteGroupsRequest, DeleteRecordsRequest, DeleteTopicsRequest, DescribeClientQuotasRequest,
        DescribeGroupsRequest, DescribeLogDirsRequest, DescribeProducersRequest, DescribeQuorumRequest,
        DescribeTransactionsRequest, DescribeUserScramCredentialsRequest, EndTxnRequest, FetchRequest, HeartbeatRequest,
        IncrementalAlterConfigsRequest, JoinGroupRequest, MetadataRequest, OffsetCommitRequest, OffsetDeleteRequest,
        OffsetFetchRequest, OffsetForLeaderEpochRequest, ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
        SyncGroupRequest, WriteTxnMarkersRequest
    }
    all.check(|it: &mut AlterPartitionReassignmentsRequest| it.allow_replication_factor_change = true);
    all.check(|it: &mut ConsumerGroupHeartbeatRequest| it.subscribed_topic_regex = None);
    all.check(|it: &mut CreateAclsRequest| {
        it.creations.iter_mut().for_each(|acl| acl.resource_pattern_type = LITERAL)
    });
    all.check(|it: &mut DeleteAclsRequest| {
        it.filters.iter_mut().for_each(|acl| acl.pattern_type_filter = LITERAL)
    });
    all.check(|it: &mut DescribeAclsRequest| it.pattern_type_filter = LITERAL);
    all.check(|it: &mut DescribeClusterRequest| (it.endpoint_type, it.include_fenced_brokers) = (1, false));
    all.check(|it: &mut DescribeConfigsRequest| it.include_documentation = false);
    all.check(|it: &mut FindCoordinatorRequest| it.key_type = 0);
    all.check(|it: &mut InitProducerIdRequest| (it.producer_id, it.producer_epoch) = (ProducerId(-1), -1));
    all.check(|it: &mut LeaveGroupRequest| it.members.truncate(1));
    all.check(|it: &mut ListGroupsRequest| (it.states_filter, it.types_filter) = Default::default());
    all.check(|it: &mut ListOffsetsRequest| it.isolation_level = 0);
    all.check(|it: &mut ListTransactionsRequest| {
        (it.duration_filter, it.transactional_id_pattern) = (-1, None)
    });
}

#[test]
fn the_only_member_of_a_leave_request_becomes_its_member_id() {
    let member =
        leave_group_request::MemberIdentity::default().with_member_id(StrBytes::from_static_str("m-1"));
    let mut sent = body(&LeaveGroupRequest::default().with_members(vec![member]), 1);
    assert_eq!(LeaveGroupRequest::decode(&mut sent, 1).unwrap().member_id.as_str(), "m-1");
}

#[test]
fn a_prefixed_acl_is_not_sent_as_a_literal_one() {
    let acl = create_acls_request::AclCreation::default().with_resource_pattern_type(PREFIXED);
    let error = encode(&CreateAclsRequest::default().with_creations(vec![acl]), 0, "test").err().unwrap();
    assert!(error.to_string().contains("no prefixed ACLs"), "{error}");
}

#[test]
fn configs_of_version_0_get_their_source_and_a_truncated_response_is_rejected() {
    let (topic, own, default) =
        (b"\0\0\xff\xff\x02\0\x01t\0\0\0\x02", b"\0\x01a\0\x011\0\0\0", b"\0\x01b\xff\xff\0\x01\0");
    let response = Bytes::from([&b"\0\0\0\0\0\0\0\x01"[..], topic, own, default].concat());
    let configs = decode::<DescribeConfigsRequest>(0, response.clone()).unwrap().results.remove(0).configs;
    let read: Vec<_> =
        configs.iter().map(|it| (it.name.as_str(), it.value.as_deref(), it.config_source)).collect();
    assert_eq!(read, [("a", Some("1"), 1), ("b", None, 5)]);
    assert!(
        (0..response.len())
            .all(|length| decode::<DescribeConfigsRequest>(0, response.slice(..length)).is_err())
    );
}
