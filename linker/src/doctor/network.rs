//! Whether the socket buffers of a distant cluster limit the link, and whether the service could fail over.

use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use towpath_api::doctor::Check;
use towpath_linker_base::cluster::Cluster;
use towpath_wire::client::admin::{ConfigResource, describe_configs};
use towpath_wire::client::{Client, To};

use super::Subject;

/// The send buffer limits fetches, and the receive buffer limits produce requests.
const BUFFERS: [&str; 2] = ["socket.send.buffer.bytes", "socket.receive.buffer.bytes"];
const KAFKA_DEFAULT_BYTES: i64 = 102_400;
/// The usual `net.core.wmem_max` and `rmem_max`, at which Linux silently caps a requested size.
const KERNEL_BYTES_MAX: i64 = 212_992;
/// A buffer that allows this rate on one connection is large enough.
const ENOUGH_MB_PER_S: f64 = 25.0;
const PROBES: usize = 5;
const FIX: &str = "set socket.send.buffer.bytes=-1 and socket.receive.buffer.bytes=-1 on the brokers, or run the service \
                   closer to this cluster";

/// Checks the first broker, and returns nothing for a near cluster.
pub(super) async fn check(subject: &Subject, client: &Client) -> Option<Check> {
    let broker = client.brokers().first()?.id;
    let resource = ConfigResource::Broker(broker);
    let described = describe_configs(client, std::slice::from_ref(&resource)).await;
    let round_trip = round_trip_if_distant(client, broker).await?;
    let Some(Ok(configs)) = described.ok().and_then(|mut all| all.remove(&resource)) else {
        let limit = limit_of(KAFKA_DEFAULT_BYTES, round_trip)?;
        let message = format!("the brokers' socket buffers cannot be read; with Kafka's default, {limit}");
        return Some(subject.warn("network", message, FIX));
    };
    BUFFERS.into_iter().find_map(|name| {
        let bytes = configs.get(name)?.value.as_deref()?.parse().ok()?;
        let limit = limit_of(bytes, round_trip)?;
        Some(subject.warn("network", format!("broker {broker} has {name}={bytes}, so {limit}"), FIX))
    })
}

/// Warns if the service is nearer to the source than to the target. It may then be lost together with the source.
pub(super) async fn check_site(subject: &Subject, source: &Cluster, target: &Cluster) -> Option<Check> {
    let round_trip = round_trip_if_distant(&target.client, target.client.brokers().first()?.id).await?;
    let to_source = round_trip_if_distant(&source.client, source.client.brokers().first()?.id).await;
    if to_source.is_some_and(|to_source| 2 * to_source > round_trip) {
        return None;
    }
    let message = format!(
        "the service is nearer to {} than to {} ({} ms), so it may be lost with the source, and cannot fail over then",
        source.name,
        target.name,
        round_trip.as_millis()
    );
    Some(subject.warn("site", message, "run the service, or a standby, and its store at the target's site"))
}

/// A near broker can respond slowly to the first requests of a connection, so it gets several more.
async fn round_trip_if_distant(client: &Client, broker: i32) -> Option<Duration> {
    let connection = client.connection(To::Broker(broker)).await.ok()?;
    let no_topics = MetadataRequest::default().with_topics(Some(Vec::new()));
    for _ in 0..PROBES {
        connection.send(no_topics.clone()).await.ok()?;
        if !connection.is_distant() {
            return None;
        }
    }
    Some(connection.round_trip())
}

/// `None` if the buffer is large enough, or is left to the kernel (-1).
fn limit_of(buffer_bytes: i64, round_trip: Duration) -> Option<String> {
    // Linux doubles the requested size.
    let mb_per_s = 2.0 * buffer_bytes.min(KERNEL_BYTES_MAX) as f64 / round_trip.as_secs_f64() / 1e6;
    let unless = if buffer_bytes > KERNEL_BYTES_MAX {
        ", unless net.core.wmem_max and rmem_max were raised too"
    } else {
        ""
    };
    (buffer_bytes > 0 && mb_per_s < ENOUGH_MB_PER_S).then(|| {
        format!(
            "a connection carries at most {mb_per_s:.1} MB/s at a round trip of {} ms{unless}",
            round_trip.as_millis()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fixed_buffer_is_a_limit() {
        let limit = |bytes| limit_of(bytes, Duration::from_millis(80));
        assert!(limit(KAFKA_DEFAULT_BYTES).unwrap().contains("2.6 MB/s at a round trip of 80 ms"));
        assert!(limit(4 << 20).unwrap().contains("5.3 MB/s"));
        assert_eq!(limit(-1), None);
    }
}
