//! Tests the guard against `kafka_protocol`, for all messages and versions: what the crate encodes passes,
//! and what passes decodes within the budget. So does the head of a request. This test's own allocator counts
//! memory.
#![allow(unsafe_code, reason = "an allocator that counts is unsafe by its trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, Message, Request, StrBytes};
use proptest::prelude::*;
use towpath_wire::frame::parse_request_head;
use towpath_wire::guard::{self, GuardError, check_request, check_response, sample};
use towpath_wire::versions::{BELOW_CRATE_MIN, BROKER_VERSIONS, is_private};

thread_local! {
    static LIVE: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

struct Counting;

impl Counting {
    fn count(bytes: isize) {
        let live = LIVE.get() + bytes;
        LIVE.set(live);
        PEAK.set(PEAK.get().max(live));
    }
}

// SAFETY: every call is passed on to the system allocator unchanged; counting touches only thread-locals that
// need no allocation.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Counting::count(layout.size() as isize);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        Counting::count(-(layout.size() as isize));
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The peak memory that `work` allocates.
fn peak_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = LIVE.get();
    PEAK.set(before);
    let result = work();
    (result, (PEAK.get() - before) as usize)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Side {
    Request,
    Response,
}

/// One message of one API in one version.
#[derive(Clone, Copy, Debug)]
struct Case {
    key: i16,
    side: Side,
    version: i16,
}

impl Case {
    fn check(self, body: &[u8], budget: usize) -> Result<usize, GuardError> {
        match self.side {
            Side::Request => check_request(self.key, self.version, body, budget),
            Side::Response => check_response(self.key, self.version, body, budget),
        }
        .map(|size| size.decoded_bytes)
    }

    fn sample(self, seed: u64) -> Vec<u8> {
        let mut state = seed | 1;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state >> 33
        };
        match self.side {
            Side::Request => sample::request(self.key, self.version, &mut random).unwrap(),
            Side::Response => sample::response(self.key, self.version, &mut random).unwrap(),
        }
    }
}

/// A decoded body.
struct Decoded {
    left_over: usize,
    peak_bytes: usize,
    /// The message encoded again, and whether that decodes to the same message.
    again: Vec<u8>,
    same: bool,
}

fn decode<M: Decodable + Encodable + PartialEq>(body: &[u8], version: i16) -> Result<Decoded, String> {
    let mut body = Bytes::copy_from_slice(body);
    let (message, peak_bytes) = peak_of(|| M::decode(&mut body, version));
    let message = message.map_err(|error| error.to_string())?;
    let mut again = Vec::new();
    message.encode(&mut again, version).map_err(|error| format!("encoding again: {error}"))?;
    let same = M::decode(&mut Bytes::copy_from_slice(&again), version).is_ok_and(|same| same == message);
    // The message itself is on the stack; the guard's budget includes it.
    Ok(Decoded { left_over: body.len(), peak_bytes: peak_bytes + size_of::<M>(), again, same })
}

macro_rules! apis {
    ($($request:ident)*) => {
        /// Every API that the guard has a table for.
        const APIS: &[(i16, &str)] = &[$((<$request as Request>::KEY, stringify!($request))),*];

        fn decode_case(case: Case, body: &[u8]) -> Result<Decoded, String> {
            $(if case.key == <$request as Request>::KEY {
                return match case.side {
                    Side::Request => decode::<$request>(body, case.version),
                    Side::Response => decode::<<$request as Request>::Response>(body, case.version),
                };
            })*
            panic!("API {} is not in this test's list", case.key);
        }

        fn crate_range(case_key: i16, side: Side) -> (i16, i16) {
            $(if case_key == <$request as Request>::KEY {
                let range = match side {
                    Side::Request => <$request as Message>::VERSIONS,
                    Side::Response => <<$request as Request>::Response as Message>::VERSIONS,
                };
                return (range.min, range.max);
            })*
            panic!("API {case_key} is not in this test's list");
        }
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

/// Every message in every version that the crate can decode.
fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (key, _) in APIS {
        for side in [Side::Request, Side::Response] {
            let (min, max) = crate_range(*key, side);
            cases.extend((min..=max).map(|version| Case { key: *key, side, version }));
        }
    }
    cases
}

/// The smallest budget with which a body passes.
fn least_budget(case: Case, body: &[u8]) -> usize {
    let (mut low, mut high) = (0, 1 << 24);
    while low < high {
        let middle = (low + high) / 2;
        match case.check(body, middle) {
            Ok(_) => high = middle,
            Err(_) => low = middle + 1,
        }
    }
    low
}

#[test]
fn the_guard_has_schemas_for_what_the_crate_can_decode_and_the_broker_advertises() {
    let mut listed: Vec<i16> = APIS.iter().map(|(key, _)| *key).collect();
    listed.sort();
    let known: Vec<i16> = guard::api_keys().collect();
    assert_eq!(known, listed, "keys of the tables and of this test's list, which `apis!` above holds");
    for (key, name) in APIS {
        assert_eq!(guard::response_versions(*key), Some(crate_range(*key, Side::Response)), "{name}");
        let (min, max) = crate_range(*key, Side::Request);
        let min = if BELOW_CRATE_MIN.contains(key) { 0 } else { min };
        assert_eq!(guard::request_versions(*key), Some((min, max)), "{name}");
    }
    for (key, min, max) in BROKER_VERSIONS.iter().filter(|(key, _, _)| !is_private(*key)) {
        let (known_min, known_max) = guard::request_versions(*key).unwrap();
        assert!(known_min <= *min && *max <= known_max, "API {key}");
    }
}

#[test]
fn the_crate_decodes_what_matches_the_schemas_and_what_it_encodes_passes() {
    for case in cases() {
        for seed in 0..24 {
            let body = case.sample(seed * 7919);
            case.check(&body, 1 << 24).unwrap_or_else(|error| panic!("{case:?}: {error}"));
            let decoded = decode_case(case, &body).unwrap_or_else(|error| panic!("{case:?}: {error}"));
            assert_eq!(decoded.left_over, 0, "{case:?}");
            assert!(decoded.same, "{case:?}");
            case.check(&decoded.again, 1 << 24).unwrap_or_else(|error| panic!("{case:?} again: {error}"));
        }
    }
}

#[test]
fn decoding_takes_no_more_than_the_least_budget_that_passes() {
    for case in cases() {
        for seed in 0..12 {
            let body = case.sample(seed * 104_729 + 1);
            let budget = least_budget(case, &body);
            let decoded = decode_case(case, &body).unwrap();
            assert!(decoded.peak_bytes <= budget, "{case:?}: {} > {budget}", decoded.peak_bytes);
        }
    }
}

#[test]
fn every_truncated_message_is_refused() {
    for case in cases() {
        let body = case.sample(31);
        for end in 0..body.len() {
            assert!(case.check(&body[..end], 1 << 24).is_err(), "{case:?} cut at {end} of {}", body.len());
        }
    }
}

#[test]
fn bytes_after_the_last_field_are_ignored_in_every_message() {
    for case in cases() {
        let body = case.sample(31);
        for extra in [&[0, 0, 0][..], &[1], &[0xff; 40]] {
            let longer = [&body[..], extra].concat();
            case.check(&longer, 1 << 24).unwrap_or_else(|error| panic!("{case:?}: {error}"));
            let decoded = decode_case(case, &longer).unwrap_or_else(|error| panic!("{case:?}: {error}"));
            assert_eq!(decoded.left_over, extra.len(), "{case:?}");
            assert_eq!(decoded.again, decode_case(case, &body).unwrap().again, "{case:?}");
        }
    }
}

#[test]
fn a_request_that_would_exhaust_memory_in_the_crate_is_refused() {
    // Metadata v1 with a count of 2^31 - 1 topics: 4 bytes of body, hundreds of GB when decoded.
    let body = i32::MAX.to_be_bytes();
    assert!(matches!(check_request(3, 1, &body, 1 << 30), Err(GuardError::Malformed { position: 4, .. })));
    // As many topics as there are bytes: over the budget.
    let mut body = (1i32 << 20).to_be_bytes().to_vec();
    body.resize(4 + (1 << 20), 0);
    assert!(matches!(check_request(3, 1, &body, 1 << 20), Err(GuardError::Budget { .. })));
}

#[test]
fn a_text_is_no_longer_than_in_kafka() {
    let body = |length| {
        let name = StrBytes::from_string("x".repeat(length));
        let mut body = Vec::new();
        ApiVersionsRequest::default().with_client_software_name(name).encode(&mut body, 3).unwrap();
        body
    };
    check_request(18, 3, &body(32_767), 4096).unwrap();
    let refused = check_request(18, 3, &body(32_768), 4096);
    assert!(
        matches!(refused, Err(GuardError::Malformed { field: "client_software_name", .. })),
        "{refused:?}"
    );
}

#[test]
fn produce_from_clients_without_transactions_passes() {
    // acks, timeout, one topic "t", partition 0, four bytes of records.
    let body = [0, 1, 0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 4, 1, 2, 3, 4];
    for version in 0..=2 {
        check_request(0, version, &body, 4096).unwrap();
    }
    assert!(check_request(0, 3, &body, 4096).is_err());
}

#[test]
fn requests_of_kafka_1_pass_in_their_own_versions() {
    // One topic, all its configs; nothing follows.
    let configs = [0, 0, 0, 1, 2, 0, 1, b't', 0xff, 0xff, 0xff, 0xff];
    check_request(32, 0, &configs, 4096).unwrap();
    assert!(check_request(32, 1, &configs, 4096).is_err(), "version 1 has a field for synonyms");
    // Any resource (1), name, principal and host null, any operation (1) and permission (1): no pattern type.
    let filter = [1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 1];
    check_request(29, 0, &filter, 4096).unwrap();
    assert!(check_request(29, 1, &filter, 4096).is_err());
    // All log directories.
    check_request(35, 0, &[0xff, 0xff, 0xff, 0xff], 4096).unwrap();
}

#[test]
fn messages_without_a_schema_are_refused() {
    assert!(matches!(check_request(4, 0, &[], 100), Err(GuardError::Unsupported { .. })));
    assert!(matches!(check_request(3, 14, &[], 100), Err(GuardError::Unsupported { .. })));
    assert!(matches!(check_response(1, 3, &[], 100), Err(GuardError::Unsupported { .. })));
}

/// What passes must decode within the budget.
fn assert_guarded(case: Case, body: &[u8], budget: usize) {
    if case.check(body, budget).is_ok() {
        let decoded = decode_case(case, body).unwrap_or_else(|error| panic!("{case:?} {body:?}: {error}"));
        assert!(decoded.peak_bytes <= budget, "{case:?} {body:?}: {} bytes", decoded.peak_bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, ..ProptestConfig::default() })]

    #[test]
    fn mutated_messages_that_pass_decode_within_the_budget(
        case in any::<prop::sample::Index>(),
        seed: u64,
        mutations in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        budget in prop::sample::select(vec![600, 3000, 1 << 20]),
    ) {
        let cases = cases();
        let case = cases[case.index(cases.len())];
        let mut body = case.sample(seed);
        for (at, value) in mutations {
            if !body.is_empty() {
                let at = at.index(body.len());
                body[at] = value;
                assert_guarded(case, &body, budget);
            }
        }
    }

    #[test]
    fn random_bytes_that_pass_decode_within_the_budget(
        case in any::<prop::sample::Index>(),
        body in prop::collection::vec(prop_oneof![3 => 0u8..3, 1 => any::<u8>()], 0..80),
    ) {
        let cases = cases();
        assert_guarded(cases[case.index(cases.len())], &body, 4096);
    }

    #[test]
    fn a_request_head_takes_little_more_memory_than_its_frame(
        key in -1i16..95,
        version in -1i16..20,
        rest in prop::collection::vec(prop_oneof![3 => 0u8..3, 1 => any::<u8>()], 0..80),
    ) {
        let frame = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &rest].concat();
        let (head, peak_bytes) = peak_of(|| parse_request_head(&frame));
        if let Ok(head) = head {
            prop_assert!(head.body_start <= frame.len());
        }
        // A client id that is not UTF-8 grows, in steps.
        prop_assert!(peak_bytes <= 16 * frame.len(), "{} bytes", peak_bytes);
    }
}
