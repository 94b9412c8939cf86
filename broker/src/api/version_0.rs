//! Version 0 of six APIs, for clients of Kafka 1.x and those configured for such a broker version. The
//! kafka-protocol crate lacks it, because Apache Kafka 4 dropped it.
//!
//! Requests are decoded as version 1 with the new field at its default. Responses are encoded as version 1
//! where the layout is the same.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeConfigsResponse,
    ListOffsetsResponse,
};
use kafka_protocol::protocol::StrBytes;
use towpath_wire::frame::RequestHead;

use super::describe_configs::Source;
use super::dispatch::{Call, DecodeError, encoded, read};
use super::{
    create_acls, delete_acls, describe_acls, describe_configs, describe_log_dirs, list_offsets, relay,
};
use crate::server::{Answer, Response, head};

/// Whether this module answers such a request.
pub fn handles(api: ApiKey, version: i16) -> bool {
    const APIS: [ApiKey; 6] = [
        ApiKey::ListOffsets,
        ApiKey::DescribeAcls,
        ApiKey::CreateAcls,
        ApiKey::DeleteAcls,
        ApiKey::DescribeConfigs,
        ApiKey::DescribeLogDirs,
    ];
    version == 0 && APIS.contains(&api)
}

/// Answers a request of version 0 that passed the guard.
pub async fn answer(call: &Call, api: ApiKey, body: Bytes) -> Result<Answer, DecodeError> {
    let Call { broker, client: ctx, head, .. } = call;
    Ok(match api {
        ApiKey::ListOffsets => answer_list_offsets(call, body).boxed().await?,
        ApiKey::DescribeConfigs => {
            // `include_synonyms` is the last field of version 1.
            let raised = [&body[..], &[0]].concat();
            let response = describe_configs::handle(broker, ctx, 1, read(raised.into(), 1)?).await;
            Answer::Send(encode_configs(head.correlation_id, &response))
        }
        ApiKey::DescribeLogDirs => {
            encoded(head, 1, &describe_log_dirs::handle(broker, ctx, 1, read(body, 1)?).await)
        }
        // Here the ACLs lack their pattern type, so only their number is read. Without an authorizer the
        // response does not depend on them; with one they are refused as invalid.
        ApiKey::CreateAcls => {
            let creations = vec![AclCreation::default(); count(&body)];
            let request = CreateAclsRequest::default().with_creations(creations);
            encoded(head, 1, &create_acls::handle(broker, ctx, 1, request).await)
        }
        ApiKey::DeleteAcls => {
            let filters = vec![DeleteAclsFilter::default(); count(&body)];
            let request = DeleteAclsRequest::default().with_filters(filters);
            encoded(head, 1, &delete_acls::handle(broker, ctx, 1, request).await)
        }
        _ => encoded(head, 1, &describe_acls::handle(broker, ctx, 1, DescribeAclsRequest::default()).await),
    })
}

async fn answer_list_offsets(call: &Call, body: Bytes) -> Result<Answer, DecodeError> {
    let body = without_max_num_offsets(body)?;
    // A front relays the request to the partitions' owners in the version of the call.
    let call = Call {
        broker: call.broker.clone(),
        client: call.client.clone(),
        head: RequestHead { api_version: 1, ..call.head.clone() },
        stopwatch: None,
    };
    let request = read(body.clone(), 1)?;
    let response = list_offsets::handle(&call.broker, &call.client, 1, request).await;
    let response = relay::complete(&call, body, response).await;
    Ok(Answer::Send(encode_offsets(call.head.correlation_id, &response)))
}

/// Converts a ListOffsets request to version 1.
fn without_max_num_offsets(mut body: Bytes) -> Result<Bytes, DecodeError> {
    let mut out = BytesMut::with_capacity(body.len());
    let replica_id = body.try_get_i32()?;
    let topics = body.try_get_i32()?;
    out.put_i32(replica_id);
    out.put_i32(topics);
    for _ in 0..topics {
        let name_length = body.try_get_u16()?;
        out.put_u16(name_length);
        out.put_slice(body.get(..usize::from(name_length)).ok_or("a topic name is truncated")?);
        body.advance(usize::from(name_length));
        let partitions = body.try_get_i32()?;
        out.put_i32(partitions);
        for _ in 0..partitions {
            let index = body.try_get_i32()?;
            let timestamp = body.try_get_i64()?;
            let _max_num_offsets = body.try_get_i32()?;
            out.put_i32(index);
            out.put_i64(timestamp);
        }
    }
    Ok(out.freeze())
}

/// Version 0 has a list of offsets for each partition, to which Kafka adds the starts of its log segments.
/// Here it has at most one.
fn encode_offsets(correlation_id: i32, response: &ListOffsetsResponse) -> Response {
    let mut out = head(correlation_id, 0, 4096);
    out.put_i32(response.topics.len() as i32);
    for topic in &response.topics {
        put_string(&mut out, Some(&topic.name.0));
        out.put_i32(topic.partitions.len() as i32);
        for partition in &topic.partitions {
            out.put_i32(partition.partition_index);
            out.put_i16(partition.error_code);
            if partition.offset < 0 {
                out.put_i32(0);
            } else {
                out.put_i32(1);
                out.put_i64(partition.offset);
            }
        }
    }
    Response::frame(out, Vec::<Bytes>::new())
}

/// The length of the array at the start of the body. The wire guard has checked it against the bytes that
/// follow.
pub fn count(body: &[u8]) -> usize {
    let count = body.first_chunk().map_or(0, |bytes| i32::from_be_bytes(*bytes));
    usize::try_from(count).unwrap_or(0)
}

/// Version 0 says whether a config has its default value, not where the value comes from.
fn encode_configs(correlation_id: i32, response: &DescribeConfigsResponse) -> Response {
    let mut out = head(correlation_id, 0, 4096);
    out.put_i32(response.throttle_time_ms);
    out.put_i32(response.results.len() as i32);
    for result in &response.results {
        out.put_i16(result.error_code);
        put_string(&mut out, result.error_message.as_ref());
        out.put_i8(result.resource_type);
        put_string(&mut out, Some(&result.resource_name));
        out.put_i32(result.configs.len() as i32);
        for config in &result.configs {
            put_string(&mut out, Some(&config.name));
            put_string(&mut out, config.value.as_ref());
            out.put_u8(u8::from(config.read_only));
            out.put_u8(u8::from(config.config_source == Source::Default as i8));
            out.put_u8(u8::from(config.is_sensitive));
        }
    }
    Response::frame(out, Vec::<Bytes>::new())
}

fn put_string(out: &mut BytesMut, text: Option<&StrBytes>) {
    match text {
        // Names, values and messages are far shorter than the INT16 allows.
        Some(text) => {
            out.put_i16(text.len() as i16);
            out.put_slice(text.as_bytes());
        }
        None => out.put_i16(-1),
    }
}
