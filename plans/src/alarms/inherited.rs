//! Some alarms of a group compare it with its past: it had members, or it used to commit every few seconds. A
//! service that starts later sees only a group at rest, which may as well be a scheduled job. It therefore takes
//! these alarms over from the evidence, and keeps each until a poll shows that the group works again.

use serde::{Deserialize, Serialize};

use super::{Alarm, AlarmKind};
use crate::Side;

/// `SimilarTopic` needs the past too, but belongs to no group.
const INHERITED_KINDS: [AlarmKind; 4] = [
    AlarmKind::GroupStalled,
    AlarmKind::GroupStopped,
    AlarmKind::GroupWithoutMembers,
    AlarmKind::SimilarTopic,
];

impl Alarm {
    /// Whether the alarm names a topic that has lost its subscribers, in a group that has other members.
    pub fn is_of_abandoned_topic(&self) -> bool {
        self.kind == AlarmKind::GroupWithoutMembers && self.subject.topic.is_some()
    }
}

/// The alarms of these kinds whose beginning is in the evidence, and whose end is not.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct OpenAlarms(Vec<Alarm>);

impl OpenAlarms {
    pub fn begin(&mut self, alarm: Alarm) {
        if INHERITED_KINDS.contains(&alarm.kind) {
            self.end(&alarm);
            // The starvation check adds its own figures again.
            self.0.push(Alarm { starvation: None, severity: alarm.kind.spec().severity, ..alarm });
        }
    }

    pub fn end(&mut self, alarm: &Alarm) {
        self.0.retain(|open| open.key() != alarm.key());
    }

    /// For a group that has moved, or whose migration has ended.
    pub fn end_group(&mut self, group: &str) {
        self.0.retain(|open| open.subject.group.as_deref() != Some(group));
    }

    /// For a new plan, which may allow a longer time between commits.
    pub fn end_stalls(&mut self) {
        self.0.retain(|open| open.kind != AlarmKind::GroupStalled);
    }

    pub fn all(&self) -> &[Alarm] {
        &self.0
    }

    pub fn of_group(&self, group: &str) -> InheritedAlarms {
        let alarms = self.0.iter().filter(|open| open.subject.group.as_deref() == Some(group));
        InheritedAlarms(alarms.map(|alarm| Inherited { alarm: alarm.clone(), found: None }).collect())
    }
}

/// One poll of a group.
#[derive(Clone, Debug)]
pub struct GroupActivity<'a> {
    /// Where the group consumes; `None` during a move.
    pub side: Option<Side>,
    /// On either cluster.
    pub has_members: bool,
    /// Whether a fence rejects the members that try to join on the source.
    pub is_fenced: bool,
    /// Whether members wait on the target for the group's cutover.
    pub awaits_cutover: bool,
    pub partitions: Vec<PartitionActivity<'a>>,
}

/// One partition, on the side where the group consumes it.
#[derive(Clone, Copy, Debug)]
pub struct PartitionActivity<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub committed: Option<i64>,
    /// `None` while the partition's end offset is unknown.
    pub has_lag: Option<bool>,
    /// Whether a member on either cluster is known to subscribe to the topic.
    pub has_subscriber: bool,
}

/// The open alarms that one group had when the service started.
#[derive(Debug, Default)]
pub struct InheritedAlarms(Vec<Inherited>);

#[derive(Debug)]
struct Inherited {
    alarm: Alarm,
    /// The side and the sum of the committed offsets at the first poll.
    found: Option<(Side, i128)>,
}

impl InheritedAlarms {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the alarms whose cause lasts. One that this service has `raised` itself replaces the inherited one.
    pub fn observe(&mut self, activity: &GroupActivity<'_>, raised: &[Alarm]) -> Vec<Alarm> {
        self.0.retain(|inherited| !raised.iter().any(|alarm| inherited.is_replaced_by(alarm)));
        self.0.retain_mut(|inherited| inherited.lasts(activity));
        self.0.iter().map(|inherited| inherited.alarm.clone()).collect()
    }
}

impl Inherited {
    fn is_replaced_by(&self, raised: &Alarm) -> bool {
        raised.kind == self.alarm.kind
            && (!self.alarm.is_of_abandoned_topic() || raised.subject.topic == self.alarm.subject.topic)
    }

    fn lasts(&mut self, activity: &GroupActivity<'_>) -> bool {
        let Some(side) = activity.side else { return false };
        let subject = &self.alarm.subject;
        let affected = activity.partitions.iter().filter(|at| {
            subject.topic.as_deref().is_none_or(|topic| topic == at.topic)
                && subject.partition.is_none_or(|partition| partition == at.partition)
        });
        let may_have_lag = affected.clone().any(|at| at.has_lag != Some(false));
        let committed: i128 = affected.clone().filter_map(|at| at.committed).map(i128::from).sum();
        let is_unchanged = *self.found.get_or_insert((side, committed)) == (side, committed);
        let fits_members = match self.alarm.kind {
            AlarmKind::GroupStalled => true,
            // Every other stop has waiting members, which this service sees itself.
            AlarmKind::GroupStopped => !activity.has_members && activity.is_fenced,
            // An operator may have deleted the topic's offsets before the first poll. The alarm stops a
            // migration, which would prolong the outage of members that wait for their cutover.
            _ if self.alarm.is_of_abandoned_topic() => {
                let is_abandoned = |at: &PartitionActivity<'_>| {
                    at.committed.is_some() && at.has_lag != Some(false) && !at.has_subscriber
                };
                !activity.awaits_cutover && affected.clone().any(is_abandoned)
            }
            _ => !activity.has_members,
        };
        may_have_lag && is_unchanged && fits_members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarm(kind: AlarmKind) -> Alarm {
        Alarm::new(kind, "it does not consume", "start it").of_group("ranker")
    }

    fn inherited(alarm: Alarm) -> InheritedAlarms {
        let mut open = OpenAlarms::default();
        open.begin(alarm);
        open.of_group("ranker")
    }

    fn activity(views: i64, carts: i64) -> GroupActivity<'static> {
        let at = |topic, offset| PartitionActivity {
            topic,
            partition: 0,
            committed: Some(offset),
            has_lag: Some(offset < 100),
            has_subscriber: false,
        };
        GroupActivity {
            side: Some(Side::Target),
            has_members: false,
            is_fenced: false,
            awaits_cutover: false,
            partitions: vec![at("views", views), at("carts", carts)],
        }
    }

    #[test]
    fn any_sign_of_work_ends_an_inherited_alarm_for_good() {
        let signs = [
            activity(6, 5),
            GroupActivity { has_members: true, ..activity(5, 5) },
            GroupActivity { side: None, ..activity(5, 5) },
            GroupActivity { side: Some(Side::Source), ..activity(5, 5) },
        ];
        for sign in signs {
            let mut alarms = inherited(alarm(AlarmKind::GroupWithoutMembers));
            assert_eq!(alarms.observe(&activity(5, 5), &[]).len(), 1);
            assert_eq!(alarms.observe(&sign, &[]), [], "{sign:?}");
            assert_eq!(alarms.observe(&activity(5, 5), &[]), []);
        }
        assert_eq!(inherited(alarm(AlarmKind::GroupStalled)).observe(&activity(100, 100), &[]), []);
    }

    #[test]
    fn the_stall_of_one_topic_outlasts_the_commits_of_another_until_the_service_raises_it_itself() {
        let stalled = [alarm(AlarmKind::GroupStalled).of_topic("carts")];
        let mut alarms = inherited(stalled[0].clone());
        assert_eq!(alarms.observe(&activity(5, 5), &[]), stalled);
        assert_eq!(alarms.observe(&activity(9, 5), &[]), stalled);
        assert_eq!(alarms.observe(&activity(9, 5), &stalled), []);
    }

    #[test]
    fn an_abandoned_topic_is_reported_beside_the_members_of_another_until_it_is_consumed_or_dropped() {
        let abandoned = [alarm(AlarmKind::GroupWithoutMembers).of_topic("carts")];
        let with_views = |views, carts| {
            let mut activity = GroupActivity { has_members: true, ..activity(views, carts) };
            activity.partitions[0].has_subscriber = true;
            activity
        };
        let mut subscribed = with_views(9, 5);
        subscribed.partitions[1].has_subscriber = true;
        let mut deleted = with_views(9, 5);
        deleted.partitions[1] = PartitionActivity { committed: None, has_lag: None, ..deleted.partitions[1] };
        assert_eq!(inherited(abandoned[0].clone()).observe(&deleted, &[]), []);

        let awaiting = GroupActivity { awaits_cutover: true, ..with_views(9, 5) };
        let of_other_topic = [alarm(AlarmKind::GroupWithoutMembers).of_topic("orders")];
        for sign in [subscribed, deleted, awaiting, with_views(9, 6)] {
            let mut alarms = inherited(abandoned[0].clone());
            assert_eq!(alarms.observe(&with_views(5, 5), &[]), abandoned);
            assert_eq!(alarms.observe(&with_views(9, 5), &of_other_topic), abandoned);
            assert_eq!(alarms.observe(&sign, &[]), [], "{sign:?}");
        }
    }

    #[test]
    fn only_an_alarm_that_needs_the_past_and_has_not_ended_is_inherited() {
        let mut open = OpenAlarms::default();
        for kind in [AlarmKind::OffsetSync, AlarmKind::GroupStalled, AlarmKind::GroupStopped] {
            open.begin(alarm(kind));
        }
        open.end(&alarm(AlarmKind::GroupStalled));
        assert_eq!(open.all(), [alarm(AlarmKind::GroupStopped)]);
        assert_eq!(open.of_group("ranker").observe(&activity(5, 5), &[]), []);
        assert!(open.of_group("audit").is_empty());
    }
}
