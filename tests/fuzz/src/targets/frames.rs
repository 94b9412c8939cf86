//! A message that passes the guard decodes, and no bytes make the parsers of request heads, private APIs and
//! group metadata panic.
//!
//! Input: side (one byte), API key (one byte), version (one byte), body. A side above 127 takes the body as
//! entropy for a message of the right shape, so that the fuzzer need not guess lengths, and flips its last
//! bytes into it.

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Message, Request};
use towpath_wire::guard::{check_request, check_response, sample};
use towpath_wire::{consumer, frame, private};

const BUDGET_BYTES: usize = 8 << 20;

struct Api {
    key: i16,
    request: fn(Bytes, i16),
    response: fn(Bytes, i16),
}

macro_rules! apis {
    ($($request:ident)*) => {
        const APIS: &[Api] = &[$(Api {
            key: <$request as Request>::KEY,
            request: decode::<$request>,
            response: decode::<<$request as Request>::Response>,
        }),*];
    };
}

apis! {
    ProduceRequest FetchRequest ListOffsetsRequest MetadataRequest OffsetCommitRequest OffsetFetchRequest
    FindCoordinatorRequest JoinGroupRequest HeartbeatRequest LeaveGroupRequest SyncGroupRequest
    DescribeGroupsRequest ListGroupsRequest SaslHandshakeRequest ApiVersionsRequest CreateTopicsRequest
    DeleteTopicsRequest DeleteRecordsRequest InitProducerIdRequest OffsetForLeaderEpochRequest
    AddPartitionsToTxnRequest AddOffsetsToTxnRequest EndTxnRequest TxnOffsetCommitRequest DescribeAclsRequest
    CreateAclsRequest DeleteAclsRequest DescribeConfigsRequest AlterConfigsRequest DescribeLogDirsRequest
    DescribeQuorumRequest
    SaslAuthenticateRequest CreatePartitionsRequest DeleteGroupsRequest IncrementalAlterConfigsRequest
    OffsetDeleteRequest DescribeClusterRequest DescribeProducersRequest DescribeTransactionsRequest
    ListTransactionsRequest ConsumerGroupHeartbeatRequest ConsumerGroupDescribeRequest
    GetTelemetrySubscriptionsRequest ListConfigResourcesRequest DescribeTopicPartitionsRequest
    ElectLeadersRequest AlterPartitionReassignmentsRequest ListPartitionReassignmentsRequest
    DescribeClientQuotasRequest AlterClientQuotasRequest DescribeUserScramCredentialsRequest
    AlterUserScramCredentialsRequest WriteTxnMarkersRequest DescribeShareGroupOffsetsRequest
}

fn decode<M: Decodable + Message>(mut body: Bytes, version: i16) {
    // Towpath itself reads the versions that the crate does not have.
    if version >= M::VERSIONS.min {
        M::decode(&mut body, version).expect("a message that passes the guard decodes");
    }
}

pub fn run(data: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(data);
    let _ = frame::parse_request_head(data);
    let _ = private::LinkGroupRequest::decode(data);
    let _ = private::MirrorAppendRequest::decode(bytes.clone());
    let _ = private::MirrorAppendResponse::decode(bytes.clone());
    let _ = (consumer::Subscription::read(&bytes), consumer::read_assignment(&bytes));
    let _ = (consumer::streams::StreamThread::read(&bytes), consumer::streams::active_tasks(&bytes));
    let [side, key, version, rest @ ..] = data else { return false };
    let (request, key, version) = (side & 1 == 0, i16::from(*key), i16::from(*version));
    let body = if *side < 128 { rest.to_vec() } else { shaped(request, key, version, rest) };
    let passes = if request {
        check_request(key, version, &body, BUDGET_BYTES).is_ok()
    } else {
        check_response(key, version, &body, BUDGET_BYTES).is_ok()
    };
    if passes {
        let api = APIS.iter().find(|api| api.key == key).expect("APIS lists every API of the guard");
        let decode = if request { api.request } else { api.response };
        decode(body.into(), version);
    }
    passes
}

/// Every message that the guard knows, in every version.
pub fn seeds() -> Vec<Vec<u8>> {
    let heads =
        (0..128_u8).flat_map(|key| (0..24).flat_map(move |version| [[0, key, version], [1, key, version]]));
    let seeds = heads.filter_map(|head| {
        let body = shaped(head[0] == 0, head[1].into(), head[2].into(), &[1, 2, 5]);
        (!body.is_empty()).then(|| [&head[..], &body].concat())
    });
    seeds.collect()
}

/// A message of the right shape with some bytes overwritten.
fn shaped(request: bool, key: i16, version: i16, entropy: &[u8]) -> Vec<u8> {
    let (mutations, entropy) = entropy.split_at(entropy.len() / 4);
    let mut rest = entropy.iter().cycle();
    let mut count = 0u64;
    let mut random = || {
        count += 1;
        u64::from(*rest.next().unwrap_or(&0)).wrapping_mul(257).wrapping_add(count)
    };
    let shape = if request {
        sample::request(key, version, &mut random)
    } else {
        sample::response(key, version, &mut random)
    };
    let mut body = shape.unwrap_or_default();
    for mutation in mutations.chunks_exact(3) {
        let at = usize::from(u16::from_be_bytes([mutation[0], mutation[1]]));
        if let Some(byte) = body.get_mut(at) {
            *byte = mutation[2];
        }
    }
    body
}
