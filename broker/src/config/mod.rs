//! The broker's configuration: addresses, folders, and the limits of connections, requests and responses.
//!
//! Owns: the shape and the defaults of the broker's configuration file and of its embedding
//! ([`BrokerConfig`]). Never reads files itself: the CLI does, and hands the value to
//! [`crate::Broker::start`]. Unknown keys are rejected, so that a typing error is not a silent default.

mod cluster;
mod groups;
mod listeners;
mod oauth;
mod sources;
mod transactions;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use towpath_wire::client::Secret;

pub use self::cluster::ClusterConfig;
pub(crate) use self::cluster::LEASE;
pub use self::groups::{GroupConfig, MigrationPolicy};
pub use self::listeners::{ClientAuth, ListenerConfig, TlsFiles, both_forms};
pub use self::oauth::OauthConfig;
pub use self::sources::SourceConfig;
pub use self::transactions::TransactionConfig;
pub use crate::address::address;
use crate::principal::Principal;
use crate::storage::{StorageConfig, WalKind};

/// Kafka's default for `socket.request.max.bytes`: no client is configured to send more.
const REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;
/// Kafka's default for the broker's `fetch.max.bytes`.
const FETCH_BYTES_MAX: usize = 55 * 1024 * 1024;
/// Kafka's default for `max.connections.per.ip`: no bound.
const CONNECTIONS_UNBOUNDED: usize = i32::MAX as usize;
/// Kafka's default for `connections.max.idle.ms`: ten minutes.
const IDLE_TIMEOUT_MS: u64 = 600_000;
/// The default of `inflight_produces_max`.
const INFLIGHT_PRODUCES: usize = 64;

/// The configuration of one broker. The first paragraph of each key's comment, here and in the nested types,
/// is published in `docs/reference/broker-config.md`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BrokerConfig {
    /// The address of the plaintext Kafka listener (`--listen`). Port 0 selects a free port.
    pub listen: SocketAddr,
    /// Allows a listener without authentication on an address other than loopback (`--trust-network`).
    /// Without an authorizer, every host that reaches the port can read, write and delete data, and send the
    /// linking service's private requests.
    pub trust_network: bool,
    /// `acls` authorizes requests by ACLs, and `none` allows all requests (Kafka's `authorizer.class.name`).
    /// If unset, the broker allows all requests, but does not serve a restored store with ACLs to other hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorizer: Option<AuthorizerKind>,
    /// Principals that may perform all operations regardless of ACLs, for example `User:admin` (Kafka's
    /// `super.users`).
    pub super_users: Vec<Principal>,
    /// Allows all operations on a resource that has no matching ACL (Kafka's
    /// `allow.everyone.if.no.acl.found`).
    pub allow_everyone_if_no_acl_found: bool,
    /// With an authorizer, the only principals that may send the linking service's private requests. ACLs and
    /// `super_users` do not grant this permission.
    pub link_principals: Vec<Principal>,
    /// The address that clients connect to (`--advertise`). If unset, the broker advertises the listening
    /// address, or the host name if it listens on a wildcard address.
    #[serde(with = "host_port")]
    pub advertised: Option<(String, u16)>,
    /// Listeners with TLS and authentication. They replace `listen` and `advertised`.
    pub listeners: Vec<ListenerConfig>,
    /// The initial SASL users and their passwords, read at startup. Credentials that are set with
    /// `kafka-configs.sh` take precedence.
    pub users: BTreeMap<String, Secret>,
    /// How the broker validates the access tokens of SASL/OAUTHBEARER clients.
    pub oauth: Option<OauthConfig>,
    /// Rules that map the subject of a client certificate to a user name, for example
    /// `RULE:^CN=(.*?),.*$/$1/L, DEFAULT` (Kafka's `ssl.principal.mapping.rules`).
    pub principal_mapping_rules: String,
    /// The lifetime of a SASL session. The broker closes a connection that does not re-authenticate in time;
    /// 0 disables the limit (Kafka's `connections.max.reauth.ms`, KIP-368).
    pub connections_max_reauth_ms: u64,
    /// The directory of the disk write-ahead log (WAL), and of the store if `store` is unset (`--data`).
    pub data: PathBuf,
    /// The object store for records and metadata: `file:///DIR`, `s3://BUCKET/PREFIX`,
    /// `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX` (`--store`). If unset, the broker
    /// uses the directory `store` under `data`.
    pub store: Option<String>,
    /// The location of the WAL: `disk` for the local disk, or `object` for the object store (`--wal`). If
    /// unset, it is `object` with a bucket as the store, with `wal_store` or in a cluster, and otherwise `disk`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wal: Option<WalKind>,
    /// A faster store for the object WAL, in the same form as `store` (`--wal-store`): for example an S3
    /// Express bucket, a premium blob container, or a folder on a shared file system. Every broker of a
    /// cluster must be able to write to it.
    pub wal_store: Option<String>,
    /// The address that serves `/healthz`, `/readyz` and `/metrics` (`--http`); disabled if unset. `/readyz`
    /// returns 200 from the end of startup until shutdown begins, even while the store is unavailable; the
    /// metric `wal_held` reports a blocked WAL. While the broker starts or joins its cluster again, `/readyz`
    /// returns 503 with the cause.
    pub http: Option<SocketAddr>,
    /// Enables HTTPS for the `http` address. Renewed files take effect without a restart.
    pub http_tls: Option<towpath_http::TlsFiles>,
    /// The broker ID (Kafka's `node.id`).
    pub node_id: i32,
    /// The rack or availability zone that the broker reports (Kafka's `broker.rack`).
    pub rack: Option<String>,
    /// Makes the broker one of several that share the store. Requires the object WAL. Once a store has run as
    /// a cluster, each of its brokers needs this key.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterConfig>,
    /// The clusters that topics are mirrored from, by name. The broker forwards produce requests for a mirror
    /// topic to the topic's source, and rejects them if the source is not listed here.
    pub sources: BTreeMap<String, SourceConfig>,
    /// Kafka's `auto.create.topics.enable`. Unlike in Kafka, it is disabled by default: a consumer that
    /// connects before its topic is mirrored would create an empty topic, and receive neither records nor an
    /// error.
    pub auto_create_topics: bool,
    /// The number of partitions of a topic that is created without a partition count (Kafka's
    /// `num.partitions`).
    pub partitions_default: i32,
    /// The cluster-wide defaults of a new cluster, under the names of Kafka's broker configs, such as
    /// `log.retention.ms`. After the first start, change them with `kafka-configs.sh --entity-type brokers
    /// --entity-default`.
    pub initial_defaults: BTreeMap<String, String>,
    /// Rejects a replication factor above the number of brokers, as Kafka does. It is disabled by default
    /// because the object store provides the redundancy, and many applications request 3 replicas.
    pub strict_replication_factor: bool,
    /// Allocates producer IDs from 0, as Kafka does, instead of above 2^62. Use it only for a broker that acts
    /// as the source in a demo or test: such a broker rejects the mirrored batches of Kafka's producers.
    pub producer_ids_from_zero: bool,
    /// Limits and timeouts of the group coordinator.
    pub groups: GroupConfig,
    /// Limits and timeouts of the transaction coordinator.
    pub transactions: TransactionConfig,
    /// Starts the broker even if the WAL that the store refers to is missing or damaged, or if the metadata is
    /// older than the segments (`--accept-wal-loss`). The affected records are lost.
    pub accept_wal_loss: bool,
    /// Settings of the WAL, uploads, caches, merging and compaction.
    pub storage: StorageConfig,
    /// Limits of connections, requests and fetches. Each is exported as `towpath_broker_limit{name="KEY"}`.
    pub limits: Limits,
}

/// What decides which requests of a client are allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthorizerKind {
    /// Nothing: every client may do everything.
    #[default]
    None,
    /// ACLs, kept in the metadata.
    Acls,
}

impl Default for BrokerConfig {
    fn default() -> BrokerConfig {
        BrokerConfig {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 9092)),
            trust_network: false,
            authorizer: None,
            super_users: Vec::new(),
            allow_everyone_if_no_acl_found: false,
            link_principals: Vec::new(),
            advertised: None,
            listeners: Vec::new(),
            users: BTreeMap::new(),
            oauth: None,
            principal_mapping_rules: "DEFAULT".to_owned(),
            connections_max_reauth_ms: 0,
            data: PathBuf::from("towpath-data"),
            store: None,
            wal: None,
            wal_store: None,
            http: None,
            http_tls: None,
            node_id: 1,
            rack: None,
            cluster: None,
            sources: BTreeMap::new(),
            auto_create_topics: false,
            partitions_default: 1,
            initial_defaults: BTreeMap::new(),
            strict_replication_factor: false,
            producer_ids_from_zero: false,
            groups: GroupConfig::default(),
            transactions: TransactionConfig::default(),
            accept_wal_loss: false,
            storage: StorageConfig::default(),
            limits: Limits::default(),
        }
    }
}

impl BrokerConfig {
    pub(crate) fn has_authorizer(&self) -> bool {
        self.authorizer == Some(AuthorizerKind::Acls)
    }

    /// The effective `wal`. A bucket outlives the broker's machine, and so must every acknowledged record.
    pub fn wal_kind(&self) -> WalKind {
        let is_local = |url: &String| url.starts_with("file:") || url.starts_with("memory:");
        let has_bucket = !self.store.as_ref().is_none_or(is_local);
        match self.wal {
            Some(chosen) => chosen,
            None if has_bucket || self.wal_store.is_some() || self.cluster.is_some() => WalKind::Object,
            None => WalKind::Disk,
        }
    }

    /// The configuration of the storage, with what follows from the broker's own keys.
    pub fn storage(&self) -> StorageConfig {
        StorageConfig {
            node_id: self.node_id,
            wal: self.wal_kind(),
            wal_store: self.wal_store.as_ref().map(|url| url.trim_end_matches('/').to_owned()),
            wal_directory: self.data.join("wal"),
            wal_accept_loss: self.accept_wal_loss,
            wal_lease: self.storage.wal_lease.min(if self.cluster.is_some() { LEASE } else { Duration::MAX }),
            store_is_folder: self.store.as_ref().is_none_or(|url| url.starts_with("file:")),
            ..self.storage.clone()
        }
    }
}

/// Every bound of the broker's front: connections, frames, requests in flight, fetches, sessions.
///
/// Each has a metric of the same subject (`towpath_broker_...`, see `metrics.rs`). Byte bounds count request
/// or response payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The maximum number of client connections. The broker closes further connections immediately. Metric:
    /// `connections`.
    pub connections_max: usize,
    /// The maximum number of connections from one IP address (Kafka's `max.connections.per.ip`).
    pub connections_per_address_max: usize,
    /// The maximum number of connections of one principal. The broker closes further connections after they
    /// authenticate.
    pub connections_per_principal_max: usize,
    /// The maximum number of unauthenticated connections, in addition to `connections_max`. At the limit, the
    /// broker closes the oldest one from the address that has the most.
    pub connections_before_login_max: usize,
    /// The time in which a connection must complete its TLS handshake and authentication.
    pub authentication_timeout_ms: u64,
    /// The maximum size of a request (Kafka's `socket.request.max.bytes`); 512 KiB until the client has
    /// authenticated. A larger request closes the connection.
    pub request_bytes_max: usize,
    /// The maximum memory that one decoded request may use in addition to its own bytes. The broker rejects a
    /// request that needs more.
    pub decoded_bytes_max: usize,
    /// The maximum memory for handling one principal's Fetch requests, and separately for its other requests and their
    /// responses. All principals together get three times as much. The broker estimates the memory from the topics,
    /// partitions and names in a request. A request waits for room, and is rejected if it alone exceeds the limit.
    /// Requests that need up to 512 KiB, or that wait for a rebalance, do not count. Metric: `decoded_bytes_inflight`.
    pub inflight_decoded_bytes_max: usize,
    /// The maximum total size of one principal's requests in progress. All principals together get twice as much. At the
    /// limit, the broker stops reading from connections.
    /// Unauthenticated connections share a separate 64 MiB. Metric: `request_bytes_inflight`.
    ///
    /// One frame at a time may exceed the limit, so that waiting cannot become a deadlock.
    pub inflight_request_bytes_max: usize,
    /// The maximum number of produce requests per connection that wait for the WAL. At the limit, the broker
    /// stops reading from the connection. If unset, the limit is 64; with the object WAL, it is 1,024 while
    /// the requests total less than 8 MiB.
    pub inflight_produces_max: Option<usize>,
    /// The maximum size of one principal's fetch responses that have not been sent yet; all principals together
    /// may take twice as much. At the limit, fetches return less data or wait. Metric: `fetch_bytes_inflight`.
    pub inflight_fetch_bytes_max: usize,
    /// The maximum size of a fetch response, unless a single batch is larger (Kafka's `fetch.max.bytes`).
    pub fetch_bytes_max: usize,
    /// The upper limit for a client's `fetch.max.wait.ms`.
    pub fetch_wait_max_ms: u64,
    /// The maximum number of partitions in the cluster, without those of deleted topics. At the limit, the broker
    /// rejects new topics and partitions with `POLICY_VIOLATION`. An idle partition takes about 4 KiB of memory.
    pub partitions_max: usize,
    /// The maximum number of incremental fetch sessions (KIP-227). At the limit, the broker evicts idle or
    /// smaller sessions. Metric: `fetch_sessions`.
    pub fetch_sessions_max: usize,
    /// The maximum number of partitions in all fetch sessions. At the limit, new fetches are served without a
    /// session. Metric: `fetch_session_partitions`.
    pub fetch_session_partitions_max: usize,
    /// The broker closes a connection that sends no request for this long (Kafka's
    /// `connections.max.idle.ms`).
    pub idle_timeout_ms: u64,
    /// The broker closes a connection whose partly received request makes no progress for this long.
    pub frame_timeout_ms: u64,
    /// The broker closes a connection whose client reads nothing of a response for this long.
    pub write_timeout_ms: u64,
    /// How long the broker waits for requests in progress when it shuts down.
    pub drain_timeout_ms: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections_max: 16_384,
            connections_per_address_max: CONNECTIONS_UNBOUNDED,
            connections_per_principal_max: CONNECTIONS_UNBOUNDED,
            connections_before_login_max: 1_024,
            authentication_timeout_ms: 10_000,
            request_bytes_max: REQUEST_BYTES_MAX,
            decoded_bytes_max: 64 * 1024 * 1024,
            inflight_decoded_bytes_max: 256 * 1024 * 1024,
            inflight_request_bytes_max: 256 * 1024 * 1024,
            inflight_produces_max: None,
            inflight_fetch_bytes_max: 256 * 1024 * 1024,
            fetch_bytes_max: FETCH_BYTES_MAX,
            fetch_wait_max_ms: 60_000,
            partitions_max: 250_000,
            fetch_sessions_max: 1_000,
            fetch_session_partitions_max: 200_000,
            idle_timeout_ms: IDLE_TIMEOUT_MS,
            frame_timeout_ms: 30_000,
            write_timeout_ms: 60_000,
            drain_timeout_ms: 10_000,
        }
    }
}

impl Limits {
    /// [`Limits::inflight_produces_max`], or its default.
    pub(crate) fn inflight_produces(&self) -> usize {
        self.inflight_produces_max.unwrap_or(INFLIGHT_PRODUCES)
    }

    /// [`Limits::authentication_timeout_ms`] as a duration.
    pub fn authentication_timeout(&self) -> Duration {
        Duration::from_millis(self.authentication_timeout_ms)
    }

    /// [`Limits::idle_timeout_ms`] as a duration.
    pub fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_timeout_ms)
    }

    /// [`Limits::frame_timeout_ms`] as a duration.
    pub fn frame_timeout(&self) -> Duration {
        Duration::from_millis(self.frame_timeout_ms)
    }

    /// [`Limits::write_timeout_ms`] as a duration.
    pub fn write_timeout(&self) -> Duration {
        Duration::from_millis(self.write_timeout_ms)
    }
}

/// A line `cluster:` without keys selects the defaults.
fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<ClusterConfig>, D::Error> {
    Option::deserialize(input).map(|config| Some(config.unwrap_or_default()))
}

/// `HOST:PORT` as one string.
mod host_port {
    use super::*;

    pub fn serialize<S: Serializer>(value: &Option<(String, u16)>, out: S) -> Result<S::Ok, S::Error> {
        value.as_ref().map(|(host, port)| address(host, *port)).serialize(out)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<(String, u16)>, D::Error> {
        let Some(text) = Option::<String>::deserialize(input)? else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| de::Error::custom(format!("{text:?} is not HOST:PORT")))
    }

    pub fn parse(text: &str) -> Option<(String, u16)> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        Some((host.to_owned(), port.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_key_is_refused() {
        let error = serde_saphyr::from_str::<BrokerConfig>("lissen: 127.0.0.1:1").unwrap_err();
        assert!(error.to_string().contains("lissen"), "{error}");
        let error = serde_saphyr::from_str::<BrokerConfig>("limits: { conections_max: 1 }").unwrap_err();
        assert!(error.to_string().contains("conections_max"), "{error}");
    }

    #[test]
    fn what_is_not_named_keeps_its_default() {
        let config: BrokerConfig =
            serde_saphyr::from_str("advertised: 'broker.example:19092'\nlimits: { connections_max: 7 }")
                .unwrap();
        assert_eq!(config.advertised, Some(("broker.example".to_owned(), 19092)));
        assert_eq!(config.limits.connections_max, 7);
        assert_eq!(config.limits.request_bytes_max, Limits::default().request_bytes_max);
        assert_eq!(config.listen, BrokerConfig::default().listen);
    }

    #[test]
    fn a_storage_without_keys_has_its_own_defaults() {
        let config = BrokerConfig { node_id: 3, data: PathBuf::from("here"), ..BrokerConfig::default() };
        // Its store is in its own folder.
        let expected = StorageConfig { store_is_folder: true, ..StorageConfig::new(3, "here/wal") };
        assert_eq!(config.storage(), expected);
    }

    #[test]
    fn an_advertised_address_needs_host_and_port() {
        assert_eq!(host_port::parse("[::1]:9092"), Some(("::1".to_owned(), 9092)));
        assert_eq!(host_port::parse("localhost"), None);
        assert_eq!(host_port::parse(":9092"), Some((String::new(), 9092)), "this machine's name");
        assert_eq!(host_port::parse("localhost:70000"), None);
    }
}
