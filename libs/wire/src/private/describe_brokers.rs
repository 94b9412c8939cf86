//! DescribeBrokers: the brokers of a store, their load, and the latest transfers of partitions. The request
//! has no body, and the response is a JSON document, as in LinkGroup. A value that the responding broker has
//! not observed is `None`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::link_group::{decode, encode};
use super::{LinkGroupError, PrivateError};

/// An error, or the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribeBrokersResponse {
    pub error: Option<LinkGroupError>,
    pub status: Option<BrokersStatus>,
}

/// All brokers of a store, as one of them sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokersStatus {
    pub cluster_id: String,
    /// False for a single broker without `cluster:` in its configuration.
    pub is_cluster: bool,
    /// The ID of the responding broker.
    pub reported_by: i32,
    pub controller: Option<i32>,
    /// Sorted by ID.
    pub brokers: Vec<BrokerStatus>,
    /// The partitions whose owner is down or stopped, each with that owner.
    pub offline_partitions: Vec<PartitionOnBroker>,
    /// The partitions that a reassignment has pinned, each with the broker that it is pinned to.
    pub pins: Vec<PartitionOnBroker>,
    /// The latest transfers, newest first.
    pub transfers: Vec<TransferStatus>,
    /// `None` from an older broker.
    pub store: Option<StoreStatus>,
}

/// The object store that the brokers share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoreStatus {
    /// The size of the deleted, expired and compacted records that are still in the store.
    pub dead_bytes: u64,
    /// The age of the oldest dead bytes.
    pub dead_bytes_age_ms: Option<u64>,
    /// The age by which the brokers should have removed dead bytes.
    pub dead_bytes_age_max_ms: u64,
    /// The store keeps its previous format until every broker can read the current one.
    pub has_previous_format: bool,
    /// The time since the newest complete backup began; `None` if there is none.
    pub backup_age_ms: Option<u64>,
    /// The same without the backups that are on the store's own disk.
    pub separate_backup_age_ms: Option<u64>,
    /// Empty from an older broker.
    pub destinations: Vec<BackupDestination>,
    /// For how much longer nothing expires, because the cluster was restored from a backup.
    pub expiry_paused_ms: Option<u64>,
    /// What the brokers have failed to read. Only an audit finds all damage.
    pub damaged: Vec<DamagedOffsets>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupDestination {
    pub url: String,
    /// The time since its newest complete backup began.
    pub age_ms: Option<u64>,
    /// For how long all of its backups have failed, or have been partial.
    pub failing_ms: Option<u64>,
    /// The cluster was restored from this destination, which belongs to the original store.
    pub is_inherited: bool,
}

/// Offsets whose segment or index object is missing or corrupt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DamagedOffsets {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
    /// The object's key in the store.
    pub object: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerStatus {
    pub id: i32,
    /// The advertised `host:port` of the listener that received the request.
    pub address: Option<String>,
    pub zone: Option<String>,
    pub state: BrokerHealth,
    pub epoch: u64,
    /// The number of partitions that the broker owns.
    pub partitions: u64,
    pub bytes_in_per_s: Option<u64>,
    pub bytes_out_per_s: Option<u64>,
    /// What the balancer compares: bytes per second, plus a weight for each request and partition.
    pub load: Option<u64>,
    pub record_bytes: Option<RecordBytes>,
    /// `None` with the disk WAL.
    pub wal: Option<WalStatus>,
    /// Also empty if the broker is unreachable or older.
    pub failing_jobs: Vec<FailingJob>,
}

/// A background job that has failed at every attempt for some minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingJob {
    pub name: String,
    /// The time from the first of these failures to the latest.
    pub failing_ms: u64,
}

/// The latency and the cost of a broker's object WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WalStatus {
    /// The URL of a separate WAL store.
    pub store: Option<String>,
    /// The broker still uses its previous store, and not the configured one.
    pub is_switch_pending: bool,
    /// The configured WAL store, while the broker uses the main store instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_store: Option<String>,
    /// The brokers whose WAL this broker cannot find, and so could not take over.
    pub unreadable: Vec<i32>,
    /// The duration of recent puts, in microseconds.
    pub put_us: Option<u64>,
    /// The longest time that a record waits for its put to begin.
    pub batching_delay_ms: u64,
    /// The cost of all the broker's requests at their recent rate, and at list prices.
    pub dollars_per_month: u64,
    /// `None` if no budget limits the puts.
    pub budget: Option<PutBudgetStatus>,
}

/// The state of a put budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PutBudgetStatus {
    pub dollars_per_month_max: u64,
    /// What is left for producers that have reached their limit of requests in flight.
    pub reserve_percent: u64,
    /// The budget has limited a producer's throughput within the last minute.
    pub is_limiting: bool,
}

/// Whether a broker serves clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum BrokerHealth {
    Up,
    /// The broker is transferring its partitions before it stops.
    Draining,
    /// Another broker has declared the broker down.
    #[default]
    Down,
    /// The broker has shut down cleanly.
    Stopped,
}

/// The bytes of records that a broker has received from clients and sent to them since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordBytes {
    pub total: u64,
    /// The part that is known to have crossed a zone boundary.
    pub cross_zone: u64,
    /// The part for which the client's zone or the broker's zone is unknown.
    pub unknown_zone: u64,
}

/// A partition, and a broker's ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionOnBroker {
    pub topic: String,
    pub partition: i32,
    pub broker: i32,
}

/// One change of owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TransferStatus {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    pub from: i32,
    pub to: i32,
    /// The number of partitions.
    pub partitions: u64,
    pub reason: String,
}

impl BrokerHealth {
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub fn is_serving(self) -> bool {
        matches!(self, BrokerHealth::Up | BrokerHealth::Draining)
    }
}

impl BrokersStatus {
    /// The brokers that are up or draining.
    pub fn serving(&self) -> impl Iterator<Item = &BrokerStatus> {
        self.brokers.iter().filter(|broker| broker.state.is_serving())
    }

    /// The sum over the serving brokers; `None` unless each of them has reported its count.
    pub fn record_bytes(&self) -> Option<RecordBytes> {
        self.serving().try_fold(RecordBytes::default(), |sum, broker| {
            broker.record_bytes.map(|bytes| RecordBytes {
                total: sum.total + bytes.total,
                cross_zone: sum.cross_zone + bytes.cross_zone,
                unknown_zone: sum.unknown_zone + bytes.unknown_zone,
            })
        })
    }

    /// The load of `broker` in percent of the serving brokers' mean; `None` unless each of them has reported
    /// its load.
    pub fn load_percent(&self, broker: &BrokerStatus) -> Option<u64> {
        let total: u64 = self.serving().map(|broker| broker.load).sum::<Option<u64>>()?;
        broker.load?.saturating_mul(100 * self.serving().count() as u64).checked_div(total)
    }
}

impl DescribeBrokersResponse {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<DescribeBrokersResponse, PrivateError> {
        decode("DescribeBrokersResponse", body)
    }
}
