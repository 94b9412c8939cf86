//! Configuration of the transaction coordinator. A setting that Apache Kafka also has uses Kafka's default.

use serde::{Deserialize, Serialize};

/// Limits and timeouts of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TransactionConfig {
    /// The number of partitions with which `__transaction_state` is created (Kafka's
    /// `transaction.state.log.num.partitions`).
    pub state_partitions: i32,
    /// The maximum `transaction.timeout.ms` that a producer may request (Kafka's
    /// `transaction.max.timeout.ms`).
    pub timeout_max_ms: i32,
    /// How often the broker aborts transactions that have timed out (Kafka's
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`).
    pub timeout_check_ms: u64,
    /// How long an unused transactional ID is kept (Kafka's `transactional.id.expiration.ms`).
    pub id_expiration_ms: i64,
    /// How often the broker removes expired transactional IDs (Kafka's
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`).
    pub id_expiration_check_ms: u64,
    /// The maximum number of transactional IDs; an ID counts once for every 256 bytes of its length. At the
    /// limit, the broker rejects new IDs with `POLICY_VIOLATION`. Metric: `transactional_ids`.
    pub ids_max: usize,
    /// The maximum number of open transactions. At the limit, a producer that begins a transaction receives a
    /// retriable error. Metric: `transactions_open`.
    pub open_max: usize,
}

impl Default for TransactionConfig {
    fn default() -> TransactionConfig {
        TransactionConfig {
            state_partitions: 50,
            timeout_max_ms: 900_000,
            timeout_check_ms: 10_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1_000,
            id_expiration_check_ms: 3_600_000,
            ids_max: 1_000_000,
            open_max: 100_000,
        }
    }
}
