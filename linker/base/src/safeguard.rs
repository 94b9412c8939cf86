//! The safeguards of the move protocol. The simulation switches each one off, to show that it notices the
//! absence. Without a simulator, which only a test binary can install, all of them are on.

/// `tests/integration/simulation/safeguards.rs` names the faults or the case that make each one necessary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    /// Members commit and give up their partitions before the holder removes them.
    OrderlyStop,
    /// A move is undone instead of removing a member that is still processing its last poll.
    SlowMembersSpared,
    /// A group moves only when the other side has its records.
    Drain,
    /// Committed offsets are translated with the offset map.
    Translation,
    /// A committed offset is written only to the topic ID for which it was made.
    TopicIds,
    /// The fence is confirmed directly before the switch.
    FenceConfirmed,
    /// After an expired hold, a moved group does not consume again what it has consumed on the source.
    HigherOffsets,
    /// The bundled broker sends the holder's heartbeats too.
    BrokerHeartbeats,
    /// The switch of a cutover commits the final offsets on the target.
    FinalsOnTarget,
    /// A rollback commits the final offsets on the source.
    FinalsOnSource,
    /// The final offsets are durable in the journal before the switch.
    RecordDurable,
    /// A step that fails after the record step is repeated.
    RetryAfterRecord,
    /// A restarted service undoes a move that had not reached its record step.
    UndoAfterCrash,
    /// A restarted service finishes a move that had reached its record step.
    FinishAfterCrash,
    /// A move that is undone keeps the partitions that an earlier cutover has moved.
    ShareKept,
    /// A switch on a Kafka target is not repeated once it has taken effect.
    SwitchDetected,
    /// The target's committed offsets are copied to the source.
    CommitBack,
    /// A rollback without the target releases the group on the source.
    SourceOpened,
    /// A move reports how many records it can have redelivered.
    RedeliveryCounted,
    /// Producers move only when both sides have the same end offsets.
    EqualEnds,
    /// A restarted service queries the target for the outcome of a producer move.
    ProducerOutcome,
    /// The outcome of a producer move also decides for the groups that move with the producers.
    JointOutcome,
    /// After an unknown outcome, the link recognizes its own batches in the log that it writes.
    OwnBatches,
    /// A skipped range is saved in the offset map before a later record is sent.
    MapSavedFirst,
    /// While producers write to both sides, direct writes are copied.
    DirectWritesCopied,
    /// After a completion, the service watches the source for forgotten clients.
    SourceWatched,
    /// An ordinary application that writes to its own family moves without waiting for other groups.
    WriterMovesAlone,
    /// A rollback is blocked if it would stop a running application.
    RollbackNeedsMembers,
    /// Armed moves and migrations resume after a restart.
    ArmedResumed,
    /// A standby takes over from a service that is gone.
    Takeover,
    /// A service stops when another one has written to the journal.
    JournalOwnership,
    /// A service that cannot read the journal stops producing if it has a standby, or detects a successor.
    MirrorPaused,
    /// A group that cannot receive records raises an alarm, whatever the cause.
    StarvationWatched,
    /// A probe that times out while the service lacks processor time is no outage of the cluster.
    OwnDelayExcused,
    /// A worker writes nothing after its lease has ended.
    WorkerLease,
    /// The service removes a worker that sends no heartbeats.
    SilentWorkerRemoved,
    /// A move does not wait for the usual timeouts of a silent or stalled worker.
    MoveBypassesWorker,
    /// The service takes over the partitions for which a worker's jobs fail.
    FailingWorkerSuspended,
    /// A worker's fetch is repeated if the link got another producer ID meanwhile.
    LinkProducersRechecked,
}

impl Safeguard {
    pub fn is_on(self) -> bool {
        !self.is_off()
    }

    pub fn is_off(self) -> bool {
        towpath_env::simulation::simulator().is_some_and(|simulator| simulator.is_switched_off(&self))
    }
}
