//! Relates a client to an application by its `client.id`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A client's request to the target for a topic of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct TopicRequest {
    /// Topic name.
    pub topic: String,
    /// `client.id`.
    pub client_id: String,
}

/// The words that libraries append to a configured ID, and those of their default IDs.
const GENERIC: &str = "admin adminclient aiokafka app client confluent console consumer default enumerator faust global go java kafka kafkajs \
                       karafka kcat kgo main nestjs node producer python rdkafka restore ruby sarama server streamthread";

/// The part of a client ID that the application's owner has chosen; `None` for the default ID of a library.
///
/// Kafka Streams gives `shop-StreamThread-1-consumer` and `shop-global-consumer` to the clients of
/// `client.id=shop`.
pub fn client_stem(client_id: &str) -> Option<&str> {
    let is_generic = |word: &str| {
        let is_number = word.contains(|c: char| c.is_ascii_digit()) || word.len() == 4 || word.len() >= 8;
        word.is_empty()
            || (is_number && word.chars().all(|c| c.is_ascii_hexdigit()))
            || GENERIC.split(' ').any(|known| known.eq_ignore_ascii_case(word))
    };
    let mut stem = client_id;
    loop {
        match stem.rsplit_once(['-', '_', '.']) {
            Some((rest, last)) if is_generic(last) => stem = rest,
            Some(_) => return Some(stem),
            None => return (!is_generic(stem)).then_some(stem),
        }
    }
}

/// Whether a client has the same chosen ID as one of a group's members.
pub fn is_same_application<'a>(client_id: &str, mut members: impl Iterator<Item = &'a str>) -> bool {
    client_stem(client_id).is_some_and(|stem| members.any(|member| client_stem(member) == Some(stem)))
}

/// The group whose ID a library has put into this client ID: `consumer-GROUP-1` in Java, `GROUP-UUID-…` in
/// Kafka Streams.
pub fn group_named_by(client_id: &str, is_group: impl Fn(&str) -> bool) -> Option<&str> {
    let id = client_id.strip_prefix("consumer-").unwrap_or(client_id);
    let shortest = client_stem(id).map_or(0, str::len);
    let ends = id.match_indices('-').map(|(end, _)| end).chain([id.len()]);
    ends.rev().filter(|end| *end >= shortest).map(|end| &id[..end]).find(|name| is_group(name))
}
