//! The versions that Kafka 4 has removed (KIP-896), and that the kafka-protocol crate therefore lacks. Old clients
//! send them, and so do current ones that are configured for an old broker.
//!
//! The broker translates such a request to the oldest remaining version, and translates the response back.

use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::messages::{ApiKey, DescribeConfigsResponse, ListOffsetsResponse};
use kafka_protocol::protocol::StrBytes;
use towpath_wire::frame::RequestHead;
use towpath_wire::guard::translate;

use super::admin::describe_configs::Source;
use super::dispatch::{Call, Dispatch, read, refuse};
use crate::server::{Answer, CloseReason, Request, Started};

#[derive(Clone, Copy)]
pub(super) struct OldVersion {
    api: ApiKey,
    requested: i16,
    handled: i16,
}

impl OldVersion {
    /// `None` if the handler reads the request as it is. That of Produce reads all versions.
    pub fn of(head: &RequestHead) -> Option<OldVersion> {
        let api = ApiKey::try_from(head.api_key).ok().filter(|api| *api != ApiKey::Produce)?;
        let handled = api.valid_versions().min;
        (head.api_version < handled).then_some(OldVersion { api, requested: head.api_version, handled })
    }

    pub fn begin(self, dispatch: &mut Dispatch, call: Call, frame: &[u8]) -> Started {
        let body = &frame[call.head.body_start..];
        let Some(body) = translate::request(self.api as i16, self.requested, self.handled, body) else {
            return Started::Ordered(ready(refuse(&call, &"the request is malformed")).boxed());
        };
        let head = RequestHead { api_version: self.handled, body_start: 0, ..call.head };
        match dispatch.begin(Request { head, frame: Bytes::from(body).into() }) {
            Started::Ordered(answer) => Started::Ordered(self.respond(answer).boxed()),
            Started::Ordering(ordering) => {
                Started::Ordering(ordering.map(move |answer| self.respond(answer).boxed()).boxed())
            }
        }
    }

    async fn respond(self, answer: BoxFuture<'static, Answer>) -> Answer {
        match answer.await {
            Answer::Send(response) => match response.map_body(|body| self.translate_response(body)) {
                Some(response) => Answer::Send(response),
                None => {
                    Answer::Close(CloseReason::Bug(format!("cannot translate a {:?} response", self.api)))
                }
            },
            other => other,
        }
    }

    fn translate_response(self, body: Bytes) -> Option<Bytes> {
        match self.api {
            ApiKey::ListOffsets => Some(encode_offsets(&read(body, self.handled).ok()?)),
            ApiKey::DescribeConfigs => Some(encode_configs(&read(body, self.handled).ok()?)),
            api => translate::response(api as i16, self.handled, self.requested, &body).map(Bytes::from),
        }
    }
}

/// Version 0 has a list of offsets for each partition, to which Kafka adds the starts of its log segments.
/// Here it has at most one.
fn encode_offsets(response: &ListOffsetsResponse) -> Bytes {
    let mut out = BytesMut::new();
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
    out.freeze()
}

/// Version 0 says whether a config has its default value, not where the value comes from.
fn encode_configs(response: &DescribeConfigsResponse) -> Bytes {
    let mut out = BytesMut::new();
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
    out.freeze()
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
