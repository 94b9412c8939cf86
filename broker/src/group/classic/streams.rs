//! Held threads of Kafka Streams, which run the application's tasks as standby tasks and so follow the
//! mirrored changelogs.
//!
//! A held group has no generation. So the tasks are distributed again when the members or the tasks change,
//! and each member whose assignment is outdated rejoins at its next heartbeat.

use std::collections::BTreeMap;

use bytes::Bytes;
use towpath_wire::consumer::streams::{StreamThread, Task, passive_assignment, standby_assignments};
use towpath_wire::consumer::{NO_PARTITIONS, STREAMS, Subscription};

use super::{ClassicGroup, Member};

#[derive(Debug, Default)]
pub(super) struct Standby {
    tasks: Vec<Task>,
    /// The assignment that each member should have, by member ID.
    wanted: BTreeMap<String, Bytes>,
    /// The assignment that each member received last.
    sent: BTreeMap<String, Bytes>,
}

impl Standby {
    /// The tasks stay, so that the members follow the changelogs as soon as they are held again.
    pub(super) fn forget_assignments(&mut self) {
        self.wanted.clear();
        self.sent.clear();
    }
}

impl Member {
    /// `None` unless the member is a thread of Kafka Streams in a supported version.
    pub fn stream_thread(&self) -> Option<StreamThread> {
        StreamThread::read(&self.metadata(STREAMS))
    }

    /// Whether the member is a stream thread that had active tasks when it last joined.
    pub(super) fn has_active_tasks(&self) -> bool {
        Subscription::read(&self.metadata(STREAMS)).is_some_and(|subscription| !subscription.owned.is_empty())
    }

    /// An assignment without partitions, in the form that the member can decode.
    pub(super) fn empty_assignment(&self) -> Bytes {
        self.stream_thread()
            .map_or(Bytes::from_static(NO_PARTITIONS), |thread| passive_assignment(thread.version, &[]))
    }
}

impl ClassicGroup {
    /// The members get these tasks whenever the group is held.
    pub fn set_standby_tasks(&mut self, tasks: &[Task]) {
        if self.standby.tasks != tasks {
            self.standby.tasks = tasks.to_vec();
            self.standby.wanted.clear();
        }
    }

    /// Whether the held members have been given tasks to follow.
    pub fn has_standby_tasks(&self) -> bool {
        self.held && !self.standby.tasks.is_empty()
    }

    /// The assignment for the SyncGroup of an idle member.
    pub(super) fn idle_assignment(&mut self, member_id: &str) -> Option<Bytes> {
        let Some(wanted) = self.standby_assignment(member_id) else {
            return self.members.get(member_id).map(Member::empty_assignment);
        };
        self.standby.sent.insert(member_id.to_owned(), wanted.clone());
        Some(wanted)
    }

    /// Whether an idle member must rejoin to get other standby tasks.
    pub(super) fn has_outdated_standby(&mut self, member_id: &str) -> bool {
        self.standby_assignment(member_id)
            .is_some_and(|wanted| self.standby.sent.get(member_id) != Some(&wanted))
    }

    fn standby_assignment(&mut self, member_id: &str) -> Option<Bytes> {
        let Standby { tasks, wanted, sent } = &mut self.standby;
        if tasks.is_empty() || !self.held {
            return None;
        }
        // A new subscription alone changes nothing: threads report their state at different times, so tasks
        // would move back and forth.
        if wanted.len() != self.members.len() || !wanted.contains_key(member_id) {
            let idle = self.members.values().filter(|member| !member.has_active_tasks());
            *wanted =
                standby_assignments(idle.map(|member| (member.id.as_str(), member.metadata(STREAMS))), tasks);
            sent.retain(|id, _| wanted.contains_key(id));
        }
        wanted.get(member_id).cloned()
    }
}
