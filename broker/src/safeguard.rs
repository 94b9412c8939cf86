//! The safeguards of the cluster's protocol. A test build can switch one off, to show that the simulation
//! notices its absence. In every other build, all of them are constants.

/// `broker::tests::cluster::safeguards` names the faults that make each one necessary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Safeguard {
    /// Recovery writes a fence after the last slot of a WAL.
    WalFence,
    /// A takeover waits until the previous owner's lease has expired.
    LeaseWait,
    /// An entry of a broker that was declared down has no effect.
    BrokerEpoch,
    /// Only a broker that is up receives partitions.
    ReceiverUp,
    /// Requests do not use a frozen partition.
    FrozenRequests,
    /// Coordinators do not append to a frozen partition.
    FrozenAppends,
    /// A partition stays frozen while the outcome of its transfer is unknown.
    NoThawInDoubt,
    /// The state of producers moves with their partition.
    HandedProducers,
    /// The handed state does not count the records of the previous owner's WAL.
    HandedWalCount,
    /// The new owner's snapshot replaces the handed state.
    HandoffAbsorbed,
    /// After a change of owner, an unknown producer must begin with its first batch.
    FirstBatch,
    /// A retried batch is not appended again.
    Deduplication,
    /// A request starts only while the broker's metadata is fresh.
    Freshness,
    /// Requests that wait for fresh metadata start no later than new ones.
    WaitersFirst,
    /// A change of the metadata is acknowledged only once it is in effect on all brokers.
    Propagation,
    /// That also holds for the brokers that have not noticed a new broker yet.
    Introduction,
    /// Declaring those brokers down does not replace their confirmation; only their takeover does.
    IntroductionAfterTakeovers,
    /// A batched commit counts only once the broker's own image has it.
    BatchConfirmed,
    /// A transaction's first batch is appended only once the coordinator's state is durable.
    VerificationDurable,
    /// Markers are sent only once the decision is durable.
    DecisionDurable,
    /// A transaction completes only once its markers are durable.
    MarkersDurable,
    /// A partition ignores the marker of an earlier transaction.
    MarkerOrder,
    /// A marker is valid for one tenure.
    MarkerTenure,
    /// A takeover requires the WAL's ID in a separate store, so that it does not mistake a missing WAL for an
    /// empty one.
    WalFound,
    /// A WAL changes its store only after it was sealed.
    UnsealedWalStays,
    /// A sealed WAL in a separate store is never continued.
    SealedWalEnds,
    /// A broker acknowledges nothing from its cut of a backup until all brokers have cut.
    BackupPause,
}

#[cfg(test)]
thread_local! {
    pub(crate) static SWITCHED_OFF: std::cell::Cell<Option<Safeguard>> = const { std::cell::Cell::new(None) };
}

impl Safeguard {
    #[cfg(not(test))]
    pub(crate) const fn is_on(self) -> bool {
        true
    }

    #[cfg(test)]
    pub(crate) fn is_on(self) -> bool {
        SWITCHED_OFF.get() != Some(self)
    }

    /// Awaits `work`. Without the safeguard, the caller stops waiting after half a second.
    pub(crate) async fn complete(self, work: impl Future<Output = ()>) {
        #[cfg(test)]
        if !self.is_on() {
            return tokio::time::timeout(std::time::Duration::from_millis(500), work)
                .await
                .unwrap_or_default();
        }
        work.await;
    }
}
