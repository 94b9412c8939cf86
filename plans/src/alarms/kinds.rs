//! The table of alarm kinds. The reference of the manual is generated from it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::Ending::{Acknowledged, After, Resolved, Restart};

/// How soon a person must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = AlarmSeverity)]
#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Severity {
    /// An application has stopped, or records may be lost or processed twice.
    Critical,
    /// Applications still work, but a move or a rollback is at risk.
    Warning,
    /// Nothing can undo what has happened, but an owner may need to know.
    Notice,
}

impl Severity {
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The moves that an alarm stops. No alarm stops a rollback, or a cutover that a person runs: only gates block
/// those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stops {
    /// Every move that `migrate` would begin in the family. The alarm of a moved group also stops the next
    /// wave.
    Migration,
    Nothing,
}

/// How an alarm ends. A failed observation never ends one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// When the service observes that the condition is over.
    Resolved,
    /// This many milliseconds after the last occurrence.
    After(u64),
    /// When a person acknowledges the event. The alarm of a group also ends with its next move or its
    /// completion, but not with a restart. The evidence keeps it.
    Acknowledged,
    /// When the service restarts.
    Restart,
}

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct KindSpec {
    /// The name in JSON, in metrics and in the manual.
    pub name: &'static str,
    pub severity: Severity,
    pub stops: Stops,
    pub ending: Ending,
    /// Whether the condition can keep records from a group, so that it explains a starvation.
    pub starves_groups: bool,
    /// Whether records may have been lost or processed twice, which the end of the alarm does not undo.
    pub harms_records: bool,
    /// While an alarm of one of these kinds is active, and is not about another topic, an alarm of this kind
    /// is only its consequence, and is not listed.
    pub follows_from: &'static [AlarmKind],
    pub meaning: &'static str,
}

const MINUTE_MS: u64 = 60_000;
pub(super) const OUTAGES: &[AlarmKind] = &[AlarmKind::ClusterUnreachable, AlarmKind::LoginRejected];
const MIRROR_STOPS: &[AlarmKind] =
    &[AlarmKind::ClusterUnreachable, AlarmKind::LoginRejected, AlarmKind::MirrorHalted];

/// Declares the variants together with their rows, so that no kind can lack a row or be missing in the manual.
macro_rules! alarm_kinds {
    ($(
        $kind:ident $name:literal $severity:ident, $stops:ident, $ending:expr $(, $field:ident: $value:expr)*;
        $meaning:literal
    )*) => {
        /// The kind of an alarm. Later versions add kinds.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum AlarmKind {
            $($kind),*
        }

        impl AlarmKind {
            pub const ALL: &[AlarmKind] = &[$(AlarmKind::$kind),*];

            pub const fn spec(self) -> KindSpec {
                match self {
                    $(AlarmKind::$kind => {
                        let spec = KindSpec {
                            name: $name,
                            severity: Severity::$severity,
                            stops: Stops::$stops,
                            ending: $ending,
                            starves_groups: false,
                            harms_records: false,
                            follows_from: &[],
                            meaning: $meaning,
                        };
                        KindSpec { $($field: $value,)* ..spec }
                    })*
                }
            }
        }
    };
}

// Within a severity, alarms are listed in this order. Of several causes, the first explains a starvation.
alarm_kinds! {
    ClusterUnreachable "cluster_unreachable" Critical, Migration, Resolved, starves_groups: true;
    "No broker of a cluster responds to the linking service."
    LoginRejected "login_rejected" Critical, Migration, Resolved, starves_groups: true;
    "A cluster rejects the password or token of the linking service."
    StoreUnavailable "store_unavailable" Critical, Migration, Resolved;
    "The linking service cannot write its journal or the evidence."
    GroupStopped "group_stopped" Critical, Migration, Resolved, starves_groups: true;
    "A group consumes nothing, or none of one topic, because its members wait on the cluster where it is inactive."
    ForeignHolder "foreign_holder" Critical, Migration, Resolved, starves_groups: true;
    "A holder that this service did not create prevents a group from consuming on the source."
    MoveStuck "move_stuck" Critical, Migration, Resolved, starves_groups: true;
    "A move can neither finish nor be undone, and is retried."
    GroupRecovery "group_recovery" Critical, Migration, Resolved, starves_groups: true, follows_from: OUTAGES;
    "After a start, the service cannot restore a group's route, holder or fence."
    RouteMismatch "route_mismatch" Critical, Migration, Resolved, starves_groups: true;
    "The route of a group on the target differs from the journal."
    RivalService "rival_service" Critical, Migration, Resolved, starves_groups: true;
    "Mirroring is paused, because another linking service writes the family's topics."
    TopicRecreated "topic_recreated" Critical, Migration, Resolved, starves_groups: true;
    "A source topic was deleted and created again after the producer cutover, so its records are not copied."
    MirrorHalted "mirror_halted" Critical, Migration, Resolved, starves_groups: true, follows_from: &[AlarmKind::TopicRecreated];
    "The mirror of a topic has halted, for example because the topic was created again or truncated."
    OpenTransaction "open_transaction" Warning, Migration, Resolved, starves_groups: true;
    "A transaction has been open for so long that the records after it are not copied."
    DualWrites "dual_writes" Critical, Migration, Resolved, starves_groups: true, harms_records: true;
    "A producer seems to write each record to both clusters, so the link doubles its records."
    DirectWrites "direct_writes" Warning, Migration, Resolved, starves_groups: true, follows_from: &[AlarmKind::DualWrites];
    "Records that a client wrote to the link's side of a partition have not been copied to the other cluster."
    PaddingFailed "padding_failed" Critical, Migration, Resolved, starves_groups: true;
    "Records are not mirrored, because the link cannot pad offsets."
    FillingFailed "filling_failed" Warning, Migration, Resolved, starves_groups: true, follows_from: OUTAGES;
    "A topic is not mirrored, because the link cannot fill the offsets before its first record."
    MirrorDenied "mirror_denied" Critical, Migration, Resolved, starves_groups: true;
    "The service's principal lacks a permission that it needs to copy records."
    MissingPermission "missing_permission" Warning, Migration, Resolved;
    "The service's principal lacks another permission that the plan needs."
    Starvation "starvation" Critical, Migration, Resolved;
    "A group cannot receive records that exist on one of the clusters, and no other alarm explains why."
    StarvationUnknown "starvation_unknown" Warning, Migration, Resolved, follows_from: OUTAGES;
    "The service cannot determine whether the groups can receive all records."
    GroupStalled "group_stalled" Critical, Migration, Resolved, follows_from: MIRROR_STOPS;
    "A group that uses the target has stopped committing in a partition while records wait. This also blocks `complete`."
    WriteBackConfig "write_back_config" Critical, Migration, Resolved, harms_records: true;
    "After the producer cutover, a config of a source topic alters or rejects the records that the link writes back."
    Differences "differences" Critical, Migration, Resolved;
    "The diff has found records that differ between the clusters."
    DirectWritesLost "direct_writes_lost" Critical, Migration, Acknowledged, harms_records: true;
    "A cluster deleted direct writes before they were copied."
    RejectedWrites "rejected_writes" Critical, Migration, After(15 * MINUTE_MS), harms_records: true;
    "The target has rejected writes, so records may be on neither cluster."
    HoldExpired "hold_expired" Critical, Migration, Acknowledged, harms_records: true;
    "A group's holder or fence expired, so members could consume on both clusters."
    ConsumedWhileInactive "consumed_while_inactive" Critical, Migration, Acknowledged, harms_records: true;
    "A client consumed or committed on the cluster where its group is inactive."
    RecordsSkipped "records_skipped" Critical, Migration, Acknowledged, harms_records: true;
    "A group's cluster deleted records before the group consumed them, and the other cluster still has them."
    JobOnInactiveSide "job_on_inactive_side" Critical, Migration, After(10 * MINUTE_MS), harms_records: true;
    "A consumer that uses `assign()` runs on the cluster where its group is inactive."
    SourceStillServes "source_still_serves" Critical, Nothing, Resolved, harms_records: true;
    "After a failover, or a completion without it, the source serves clients that the service cannot stop."
    OppositeMirrors "opposite_mirrors" Critical, Migration, After(10 * MINUTE_MS), harms_records: true;
    "Two linking services have mirrored in opposite directions, so a cluster may have duplicates."
    MovesHalted "moves_halted" Critical, Migration, Restart;
    "The service has found a bug in a move, and begins no further move in the family."
    EarlyNameSwitch "early_name_switch" Critical, Migration, Resolved, harms_records: true;
    "The applications' bootstrap name leads to the target, although that loses or repeats records."
    UnlinkedClients "unlinked_clients" Critical, Nothing, Resolved;
    "The applications' bootstrap name leads to the target, but some topics or groups are in no linked plan."
    UnplannedGroups "unplanned_groups" Critical, Migration, Resolved, harms_records: true;
    "Groups that no plan moves run on both clusters, or wait on the bundled broker."
    DuplicateProducer "duplicate_producer" Critical, Migration, Resolved, harms_records: true;
    "Two instances of a transactional producer write at the same time, one through each cluster."
    AccessRemoved "access_removed" Critical, Migration, After(5 * MINUTE_MS);
    "Copied ACLs, quotas or passwords were removed from the target."
    ConnectorFailed "connector_failed" Critical, Migration, Resolved;
    "A connector has failed, is stopped, or was deleted on the cluster where it should run."
    ConnectorOnBothSides "connector_on_both_sides" Critical, Migration, Resolved, harms_records: true;
    "A connector is not stopped on the cluster that it has left."
    SchemasUnresolved "schemas_unresolved" Critical, Migration, Resolved;
    "Clients on the target cannot resolve every schema ID."
    FamilyNotRunning "family_not_running" Critical, Nothing, Resolved;
    "A linked family has not been able to start for five minutes, so nothing mirrors or watches it."
    MigrationPaused "migration_paused" Warning, Migration, Resolved;
    "A migration has paused itself after a failed move."
    FreshnessExceeded "freshness_exceeded" Warning, Nothing, Resolved;
    "A group exceeds its `freshness_budget` on the cluster where it consumes."
    ReadinessFailed "readiness_failed" Warning, Nothing, Resolved;
    "A required domain of the scorecard fails, so its gate blocks the producer cutover and `complete`."
    GroupWithoutMembers "group_without_members" Warning, Migration, Resolved;
    "The consumers of a group, or of one of its topics, have not arrived after a move or a redeploy."
    ForeignMember "foreign_member" Warning, Migration, Resolved;
    "Another application seems to use a held group's ID on the target."
    ForeignFence "foreign_fence" Warning, Migration, Acknowledged;
    "The source had a fence member that this service did not create."
    Forwarding "forwarding" Warning, Migration, Resolved;
    "The bundled broker cannot forward a group's redeployed members, or cannot do so securely."
    CommitMetadataDropped "commit_metadata_dropped" Warning, Nothing, After(10 * MINUTE_MS), harms_records: true;
    "The bundled broker has dropped a forwarded group's commit metadata, so a rebalance can redeliver finished records."
    MirrorBehind "mirror_behind" Warning, Migration, Resolved, starves_groups: true, follows_from: MIRROR_STOPS;
    "Redeployed instances cannot keep up, because the mirror is paused or behind."
    GroupTopicsMissing "group_topics_missing" Warning, Migration, Resolved;
    "A group consumes topics that its plan lacks."
    UnsupportedGroup "unsupported_group" Warning, Migration, Resolved;
    "A group has a type that cannot move."
    OutdatedClient "outdated_client" Warning, Migration, After(10 * MINUTE_MS);
    "A consumer cannot fetch from the target, because it uses the protocol before Kafka 0.11."
    OffsetSync "offset_sync" Warning, Migration, Resolved, follows_from: OUTAGES;
    "A group's committed offsets are not copied to the other cluster."
    OffsetUntranslatable "offset_untranslatable" Warning, Migration, Resolved, follows_from: MIRROR_STOPS;
    "A committed offset has no counterpart on the other cluster."
    OffsetsChanged "offsets_changed" Warning, Nothing, Acknowledged, follows_from: &[AlarmKind::HoldExpired];
    "A group's committed offsets were deleted or have expired, or their copies on the inactive side were changed."
    TransactionalIdExpiry "transactional_id_expiry" Warning, Migration, Resolved;
    "The transactional ID of a held producer expires soon, or has expired."
    TopicSync "topic_sync" Warning, Migration, Resolved, starves_groups: true, follows_from: OUTAGES;
    "The link cannot apply a topic, a partition or a config to the other cluster."
    RetentionChanged "retention_changed" Warning, Migration, After(5 * MINUTE_MS);
    "A config was removed from a mirror topic, or was changed so that the target deletes or rejects more than the source."
    ChangeNotFollowed "change_not_followed" Warning, Nothing, Resolved;
    "A topic, config, ACL, quota or user was changed on one cluster, and the link does not change the other."
    DurabilityReduced "durability_reduced" Warning, Nothing, Resolved;
    "After the producer cutover, a topic has become less durable on the target than on the source."
    ProducerNearLimit "producer_near_limit" Warning, Nothing, Resolved;
    "After the producer cutover, a producer writes nearly as fast as it can on the bundled broker."
    LateWrites "late_writes" Warning, Nothing, Resolved;
    "A forgotten producer has written to the source, and its records are copied. The alarm ends with the topic's quiet period."
    SourceUnobserved "source_unobserved" Warning, Nothing, Resolved;
    "The service cannot poll a completed family's source, although its quiet period has not been seen to end."
    LateConsumer "late_consumer" Warning, Nothing, Resolved;
    "After the completion, a consumer waits or consumes on the source."
    RollbackWindow "rollback_window" Warning, Nothing, Resolved, follows_from: OUTAGES;
    "The source will soon delete records that a moved group has not consumed, and that its rollback would need."
    KafkajsProducer "kafkajs_producer" Warning, Nothing, After(15 * MINUTE_MS);
    "A KafkaJS producer that the producer cutover did not accept has begun to write to a cluster of bundled brokers."
    ShortDeleteRetention "short_delete_retention" Warning, Migration, Resolved;
    "A compacted topic can delete its padding too early."
    UnmirroredTopic "unmirrored_topic" Warning, Migration, Resolved;
    "A client uses a topic on the target that no link mirrors."
    SimilarTopic "similar_topic" Warning, Nothing, Resolved, follows_from: &[AlarmKind::UnmirroredTopic];
    "No link mirrors a source topic that a moved group's subscription pattern selects, or a new one that it may select."
    TargetOnlyChangelog "target_only_changelog" Warning, Migration, Resolved;
    "A changelog topic exists only on the target, so a rollback would lose its state."
    OtherReplicator "other_replicator" Warning, Migration, Resolved;
    "MirrorMaker 2 also copies topics of the family."
    WritesRetried "writes_retried" Warning, Migration, After(MINUTE_MS);
    "The target has rejected writes with an error from which clients may recover."
    DeniedLookup "denied_lookup" Warning, Nothing, After(MINUTE_MS);
    "The target denies a client access to a topic. The client may be only a monitor."
    AccessNotCopied "access_not_copied" Warning, Migration, Resolved, follows_from: OUTAGES;
    "ACLs, quotas or passwords could not be copied to the target."
    PaddingDenied "padding_denied" Warning, Migration, Resolved;
    "The link may not pad offsets on the source, so the producers cannot roll back."
    KeyOrderUnchecked "key_order_unchecked" Warning, Migration, Resolved, follows_from: OUTAGES;
    "The service cannot check whether copies of direct writes have reordered keys."
    KeysUncertain "keys_uncertain" Warning, Nothing, After(10 * MINUTE_MS);
    "Keys may end with an older value, because producers wrote to both clusters."
    ConnectorMove "connector_move" Warning, Migration, Resolved;
    "An interrupted move of a connector has not ended."
    ConnectUnreachable "connect_unreachable" Warning, Migration, Resolved;
    "A Connect cluster does not report the state of the family's connectors."
    SchemaCopy "schema_copy" Warning, Migration, Resolved;
    "Schemas cannot be copied to the target's registry."
    SchemaLate "schema_late" Warning, Migration, After(15 * MINUTE_MS);
    "Records used a schema before the target's registry had it."
    EvidenceUnwritten "evidence_unwritten" Warning, Migration, Resolved, follows_from: &[AlarmKind::StoreUnavailable];
    "The evidence lacks a move of the producers."
    ServiceAddress "service_address" Warning, Nothing, Resolved;
    "An address that Towpath itself uses leads to another cluster."
    ClientBootstrap "client_bootstrap" Warning, Nothing, Resolved;
    "The applications' bootstrap name leads to an unknown cluster, or cannot be reached."
    OpenFiles "open_files" Warning, Migration, Resolved;
    "The linking service has too few file descriptors left for a move."
    Overload "overload" Warning, Nothing, Resolved;
    "The tasks of the linking service run late."
    WorkerFailing "worker_failing" Warning, Nothing, Resolved;
    "The jobs of a worker keep failing, so the linking service copies the affected partitions itself."
    TableDiffers "table_differs" Critical, Nothing, Resolved;
    "A table differs from its topic."
    TableErasureOverdue "table_erasure_overdue" Critical, Nothing, Resolved;
    "An erasure has not finished by its deadline."
    TableJobFailed "table_job_failed" Warning, Nothing, Resolved;
    "Writing or maintaining a table fails."
    TableMask "table_mask" Warning, Nothing, Resolved;
    "A table may contain values that its mask should remove."
    TableLeftBehind "table_left_behind" Warning, Nothing, Resolved;
    "A table reads from a cluster that its topic has left."
    TableRecords "table_records" Warning, Nothing, Acknowledged;
    "Records could not be decoded, or do not fit a table's columns or keys."
    KeysReordered "keys_reordered" Notice, Nothing, After(10 * MINUTE_MS);
    "The clusters have the records of some keys in different orders."
    OffsetsDiffer "offsets_differ" Notice, Nothing, Resolved;
    "A range of offsets, or the result of a search by timestamp, differs between the clusters, although the topic should keep its offsets."
}

impl AlarmKind {
    /// How long an alarm lasts after the last occurrence, in milliseconds; zero unless it ends with time.
    pub const fn lasts_ms(self) -> u64 {
        match self.spec().ending {
            After(ms) => ms,
            Resolved | Acknowledged | Restart => 0,
        }
    }
}
