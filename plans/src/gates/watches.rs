//! A gate checks its condition once, but the link may depend on that condition for weeks. This table names the
//! alarms that watch each condition afterwards, and what no alarm watches. The gate reference publishes it.

use std::fmt;

use self::Watch::{OnlyDuringMove, PartlyWatched, Watched};
use super::GateName as G;
use crate::alarms::AlarmKind as A;

/// What happens if a condition ends after its check. A text names what no alarm watches.
#[derive(Clone, Copy, Debug)]
pub enum Watch {
    OnlyDuringMove,
    Watched(&'static [A]),
    PartlyWatched(&'static [A], &'static str),
}

impl Watch {
    pub fn of(gate: G) -> Watch {
        match gate {
            G::DiffTail | G::OrderlyStop | G::ClockSkew | G::After | G::Pause | G::OnTarget | G::Alarms => {
                OnlyDuringMove
            }
            G::Diff => Watched(&[A::Differences]),
            G::MirrorLag => Watched(&[A::MirrorHalted, A::MirrorBehind, A::Starvation]),
            G::OpenTransactions => Watched(&[A::OpenTransaction]),
            G::Members => PartlyWatched(
                &[A::UnmirroredTopic, A::SimilarTopic, A::JobOnInactiveSide, A::HoldExpired],
                "the subscription pattern of a classic consumer, which no cluster reports",
            ),
            G::MembersReady => Watched(&[A::GroupWithoutMembers, A::GroupStopped, A::GroupStalled]),
            G::Permissions => Watched(&[A::MirrorDenied, A::MissingPermission, A::PaddingDenied]),
            G::EvidenceWritable => Watched(&[A::StoreUnavailable]),
            G::WayBack => Watched(&[A::RollbackWindow]),
            G::Writes | G::Topics => PartlyWatched(
                &[A::UnmirroredTopic, A::RejectedWrites, A::DirectWrites],
                "the requests that a Kafka target rejects, which Kafka does not report",
            ),
            G::Streams => Watched(&[A::TargetOnlyChangelog, A::UnmirroredTopic]),
            G::ExactlyOnce => Watched(&[A::HoldExpired, A::ConsumedWhileInactive, A::TransactionalIdExpiry]),
            G::Positions => Watched(&[A::OffsetSync, A::OffsetUntranslatable, A::RecordsSkipped]),
            G::Settings => Watched(&[
                A::WriteBackConfig,
                A::RetentionChanged,
                A::ChangeNotFollowed,
                A::ShortDeleteRetention,
            ]),
            G::Durability => {
                PartlyWatched(&[A::DurabilityReduced, A::RetentionChanged], "the store of the bundled broker")
            }
            G::OpenFiles => Watched(&[A::OpenFiles]),
            G::Access => PartlyWatched(
                &[A::AccessRemoved, A::AccessNotCopied, A::ChangeNotFollowed],
                "`super.users` and `allow.everyone.if.no.acl.found`, which no cluster reports",
            ),
            G::Schemas => Watched(&[A::SchemasUnresolved, A::SchemaCopy, A::SchemaLate]),
            G::Reading => Watched(&[A::GroupWithoutMembers, A::GroupStopped, A::GroupStalled, A::Starvation]),
            G::Forwarding => Watched(&[A::RejectedWrites, A::WritesRetried]),
            G::DirectWriters => {
                Watched(&[A::LateWrites, A::DirectWrites, A::DualWrites, A::DirectWritesLost])
            }
            G::Readiness => Watched(&[A::ReadinessFailed]),
            G::Capacity => Watched(&[A::ProducerNearLimit]),
            G::Kafkajs => Watched(&[A::KafkajsProducer]),
        }
    }
}

/// The lasting conditions that `link` and `complete` check without a gate.
pub const OTHER_CHECKS: &[(&str, Watch)] = &[
    ("The service has its permissions", Watched(&[A::MirrorDenied, A::MissingPermission])),
    (
        "No other link or replicator writes the topics",
        Watched(&[A::RivalService, A::OtherReplicator, A::DirectWrites]),
    ),
    (
        "The topics exist, and have matching partitions",
        Watched(&[A::MirrorHalted, A::TopicRecreated, A::TopicSync]),
    ),
    ("The target accepts the source's retention", Watched(&[A::RetentionChanged, A::ChangeNotFollowed])),
    (
        "The target admits no reader that the source rejects",
        PartlyWatched(&[A::TopicSync], "a topic that is mirrored already"),
    ),
    ("Both clusters have an authorizer, with `security: copy`", Watched(&[A::AccessNotCopied])),
    ("A forwarded group does not bypass the source's authorizer", Watched(&[A::Forwarding])),
    ("No other application uses a group's ID on the target", Watched(&[A::ForeignMember])),
    (
        "The plan has all groups, and all their topics",
        Watched(&[A::UnplannedGroups, A::GroupTopicsMissing, A::UnmirroredTopic]),
    ),
    (
        "No client returns to the source after `complete`",
        Watched(&[A::LateWrites, A::DirectWrites, A::LateConsumer, A::SourceUnobserved]),
    ),
];

impl fmt::Display for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            OnlyDuringMove => f.write_str("The condition matters only for the move."),
            Watched(kinds) => {
                let names = Vec::from_iter(kinds.iter().map(|kind| format!("`{}`", kind.spec().name)));
                write!(f, "Watched by {}.", names.join(", "))
            }
            PartlyWatched(kinds, rest) => write!(f, "{} No alarm watches {rest}.", Watched(kinds)),
        }
    }
}
