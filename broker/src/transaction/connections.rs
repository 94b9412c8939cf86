//! Detects requests that were delayed on a connection that their producer has abandoned.
//!
//! Before KIP-890, all transactions of a producer have the same epoch. A delayed EndTxn then ends the next
//! transaction, and tears it (KAFKA-17754). A client retries on a new connection, so the broker closes a
//! connection that is older than the producer's newest one. A client that still uses the old connection only
//! reconnects.

/// The newest connections of the current instance of a producer. No connection survives a restart, so they
/// are not stored.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Connections {
    /// For requests to the transaction coordinator.
    coordinator: u64,
    /// For TxnOffsetCommit, which clients send to the group coordinator.
    offsets: u64,
    /// An earlier transaction had the current epoch.
    pub shares_epoch: bool,
}

impl Connections {
    /// Whether AddPartitionsToTxn, AddOffsetsToTxn or EndTxn may be processed on this connection.
    pub fn admit(&mut self, connection_id: u64) -> bool {
        self.coordinator = self.coordinator.max(connection_id);
        connection_id == self.coordinator || !self.shares_epoch
    }

    /// The same for TxnOffsetCommit. A delayed one would overwrite later offsets, also of its own
    /// transaction.
    pub fn admit_offsets(&mut self, connection_id: u64) -> bool {
        self.offsets = self.offsets.max(connection_id);
        connection_id == self.offsets
    }
}
