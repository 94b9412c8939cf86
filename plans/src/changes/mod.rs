//! One rule for everything that teams change on either cluster during a migration.
//!
//! [`Agreed::reconcile`] finds the side that has changed a value, and [`respond`] decides what the link does
//! about it. That table considers one change at a time, so [`RetentionIntent`] remembers which records must
//! outlast a sequence of changes. [`REQUESTS`] and [`EXPIRIES`] list where changes come from.

mod agreed;
mod causes;
mod config;
mod deletions;
mod intent;
#[cfg(test)]
mod sequences;
#[cfg(test)]
mod tests;

pub use self::agreed::{Action, Agreed, Values};
pub use self::causes::{EXPIRIES, REQUESTS};
pub use self::config::{ComparedConfig, Decision, Step};
pub use self::deletions::{consumes_on, first_needed};
pub use self::intent::{
    RetentionConfig, RetentionIntent, RetentionObserved, SourcePeriod, extends_retention,
};
use crate::Side;
use crate::alarms::AlarmKind;

/// Declares the variants together with their list, so that no change can be missing in the manual.
macro_rules! changes {
    ($($change:ident $description:literal)*) => {
        /// Something that happens to a family's topics, groups or users on one cluster.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Change {
            $(#[doc = $description] $change),*
        }

        impl Change {
            pub const ALL: &[Change] = &[$(Change::$change),*];

            /// The first column of the manual's table.
            pub fn description(self) -> &'static str {
                match self {
                    $(Change::$change => $description),*
                }
            }
        }
    };
}

changes! {
    TopicCreated "Create a topic that the plan selects"
    TopicDeleted "Delete a topic"
    TopicRecreated "Delete a topic and create it again"
    PartitionsAdded "Add partitions"
    RecordsDeleted "Delete records"
    RecordsExpired "Let records expire"
    RetentionShortened "Change a topic config so that more records are deleted"
    RetentionExtended "Change a topic config so that more records are kept"
    InputLimited "Lower `max.message.bytes`, or change a timestamp bound"
    TimestampTypeChanged "Change `message.timestamp.type`"
    ConfigChanged "Change another topic config"
    ConfigRemoved "Remove another topic config"
    ClusterSettingChanged "Change replicas, leaders, segments, tiering, group configs or delegation tokens"
    AclAdded "Add an allow ACL"
    AclRemoved "Remove an allow ACL"
    DenyAclAdded "Add a deny ACL"
    DenyAclRemoved "Remove a deny ACL"
    ApplicationsLockedOut "Deny the producers or the groups that have moved"
    QuotaChanged "Set or change a quota"
    QuotaRemoved "Remove a quota"
    UserCreated "Create a SCRAM user"
    UserDeleted "Delete a SCRAM user"
    OffsetsAltered "Commit or reset a group's offsets"
    OffsetsDeleted "Delete a group or its offsets"
    OffsetsExpired "Leave a group's offsets unchanged until they expire"
    HolderRemoved "Remove Towpath's member of a group, or let its session expire"
    TransactionalIdExpired "Let the transactional ID of a held producer expire"
}

/// How far a family has moved. For a change of a group, only that group counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No client of the family's topics has moved.
    Linked,
    /// A group is on the target, and the producers are on the source. For ACLs, also after a rollback of the
    /// producers.
    GroupsMoved,
    /// After the producer cutover to a Kafka cluster. The link mirrors in both directions.
    BothWays,
    /// After the producer cutover to the bundled broker. The link writes back to the source.
    WritingBack,
}

impl Phase {
    /// The phase for a change of a group that is active on this side.
    pub fn of_group_on(active: Side) -> Phase {
        match active {
            Side::Source => Phase::Linked,
            Side::Target => Phase::GroupsMoved,
        }
    }
}

/// What Towpath does about a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// Makes the same change on the other cluster.
    Follow,
    /// Undoes the change, because applications or records are at risk
    /// meanwhile, and raises this alarm.
    Restore(AlarmKind),
    /// Changes nothing, and raises this alarm.
    Alarm(AlarmKind),
    /// Changes nothing. A check blocks or warns before the step of the migration that the difference would harm.
    Check,
    /// Keeps the change from happening to a copy.
    Prevent,
    /// The change concerns only its own cluster.
    Local,
}

/// The kind of the alarm with which the code that has detected `change` reports it.
pub fn alarm_kind(change: Change, side: Side, phase: Phase) -> AlarmKind {
    match respond(change, side, phase) {
        Response::Restore(kind) | Response::Alarm(kind) => kind,
        Response::Follow | Response::Check | Response::Prevent | Response::Local => {
            AlarmKind::ChangeNotFollowed
        }
    }
}

/// The response to `change` on `side`.
pub fn respond(change: Change, side: Side, phase: Phase) -> Response {
    use AlarmKind::{AccessRemoved, ChangeNotFollowed, OffsetsChanged, RetentionChanged};
    use Change as C;
    use Phase::{BothWays, GroupsMoved, Linked, WritingBack};
    use Response::{Alarm, Check, Follow, Local, Prevent, Restore};
    use Side::{Source, Target};

    let has_moved_producers = match phase {
        Linked | GroupsMoved => false,
        BothWays | WritingBack => true,
    };
    let by_producers = |before, after| if has_moved_producers { after } else { before };
    let by_groups = |before, after| match phase {
        Linked => before,
        GroupsMoved | BothWays | WritingBack => after,
    };
    let not_followed = Alarm(ChangeNotFollowed);
    match (change, side) {
        // The bundled broker switches all topics of a family at once.
        (C::TopicCreated, Source) => match phase {
            Linked | GroupsMoved | BothWays => Follow,
            WritingBack => not_followed,
        },
        (C::TopicCreated, Target) => not_followed,
        (C::TopicRecreated, Source) => {
            by_producers(Alarm(AlarmKind::MirrorHalted), Alarm(AlarmKind::TopicRecreated))
        }
        (C::TopicDeleted, Source | Target) | (C::TopicRecreated, Target) => Alarm(AlarmKind::MirrorHalted),

        // The link changes no topic of the source before the producer cutover.
        (C::PartitionsAdded, Source) => Follow,
        (C::PartitionsAdded, Target) => by_producers(Alarm(AlarmKind::TopicSync), Follow),
        (C::RetentionExtended | C::InputLimited | C::ConfigChanged | C::ConfigRemoved, Source) => Follow,
        // A longer history is a reason to migrate, and the source may have no room for it.
        (C::RetentionExtended, Target) => by_producers(Local, Follow),
        (C::ConfigChanged, Target) => by_producers(not_followed, Follow),
        (C::InputLimited, Target) => by_producers(Restore(RetentionChanged), Follow),
        // With `LogAppendTime`, the source replaces the timestamps of written-back records.
        (C::TimestampTypeChanged, Source) => by_producers(Follow, Alarm(AlarmKind::WriteBackConfig)),
        (C::TimestampTypeChanged, Target) => by_producers(Restore(RetentionChanged), not_followed),
        // A topic operator removes every config that its own definition of the topic lacks.
        (C::ConfigRemoved, Target) => Restore(RetentionChanged),

        // After the producer cutover, the source is the copy for a rollback. And an administrator who frees
        // the source's disks must not delete the target's records.
        (C::RetentionShortened, Source) => by_producers(Follow, not_followed),
        (C::RetentionShortened, Target) => by_producers(Restore(RetentionChanged), Alarm(RetentionChanged)),
        (C::RecordsDeleted, Source) => by_producers(Follow, not_followed),
        (C::RecordsExpired, Source) => by_producers(Follow, Local),
        (C::RecordsExpired, Target) => Check,
        // Only the bundled broker reports whether DeleteRecords or retention advanced a log start offset.
        (C::RecordsDeleted, Target) => match phase {
            Linked | GroupsMoved | BothWays => Check,
            WritingBack => Follow,
        },
        (C::ClusterSettingChanged | C::ApplicationsLockedOut, Source | Target) => Local,

        // The link never changes who may use the source. After a move, a revocation on the source may only be
        // meant to retire that cluster.
        (C::AclAdded | C::DenyAclRemoved | C::QuotaChanged | C::QuotaRemoved | C::UserCreated, Source) => {
            Follow
        }
        (C::AclRemoved | C::DenyAclAdded, Source) => by_groups(Follow, not_followed),
        (C::AclAdded | C::DenyAclAdded, Target) => not_followed,
        (C::AclRemoved | C::DenyAclRemoved | C::QuotaRemoved | C::UserDeleted, Target) => {
            Restore(AccessRemoved)
        }
        // A quota applies to each broker, and the clusters may differ in size.
        (C::QuotaChanged, Target) => Local,
        // Other families may need the user, and nobody can read a deleted password again.
        (C::UserDeleted, Source) => not_followed,
        (C::UserCreated, Target) => Check,

        (C::OffsetsAltered, Source) => by_groups(Follow, Restore(AlarmKind::ConsumedWhileInactive)),
        (C::OffsetsAltered, Target) => by_groups(Restore(OffsetsChanged), Follow),
        (C::OffsetsDeleted, Source) => by_groups(Alarm(OffsetsChanged), Restore(OffsetsChanged)),
        (C::OffsetsDeleted, Target) => by_groups(Restore(OffsetsChanged), Alarm(OffsetsChanged)),
        // Only the copies on the inactive side are Towpath's to commit.
        (C::OffsetsExpired, Source) => by_groups(Alarm(OffsetsChanged), Prevent),
        (C::OffsetsExpired, Target) => by_groups(Prevent, Alarm(OffsetsChanged)),
        (C::HolderRemoved, Source | Target) => Alarm(AlarmKind::HoldExpired),
        (C::TransactionalIdExpired, Source | Target) => Alarm(AlarmKind::TransactionalIdExpiry),
    }
}
